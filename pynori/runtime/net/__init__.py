"""Addresses, sockets, TLS, channels between nodes, and the HTTP connection of a client."""
