"""The Raft groups of the strong databases on one node, and the operations on them."""
