"""Clients of servers: the backend of `pynori.open` for a node or a cluster, and the small one of the command line."""
