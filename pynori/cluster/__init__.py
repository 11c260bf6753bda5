"""The cluster: the state on which all nodes agree by Raft, and the detection and handling of failed nodes.

The *cluster's state* holds the list of nodes, the records of databases, identities, compare-exchange values and
server-wide configuration. Each change is a command in the Raft log, and its position there is its *raft index*. A node
is known to Raft by its *raft id*, a random number, and to everything else by its *tag*, such as "A".

- `raft/` is the algorithm, without I/O, and `consensus/` runs it on a disk and a network.
- `model/` has the values of the state, `commands/` the functions that change them, and `state/` the interface for the
  rest of the server.
- `membership/` detects failed nodes, and `supervision/` decides what happens to their databases.
- `recovery/` finds out whether a node's files are an old copy.
"""
