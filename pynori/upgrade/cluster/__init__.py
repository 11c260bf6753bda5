"""The entries of Raft logs, and the forms of the cluster's state, that earlier releases have stored."""
