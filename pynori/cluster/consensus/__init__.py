"""Runs the Raft core: its log on disk, its messages on the network, proposals, reads and state transfer."""
