"""Runs the Raft group of the cluster's state: its log on disk, its messages, proposals, reads and state transfer.

The *core* is the pure Raft implementation in `pynori.cluster.raft`, which does no I/O. `driver.py` connects it to the
disk, the network and the state machine, and is the place to start reading.
"""
