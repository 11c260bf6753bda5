"""The commands that change the cluster's state, one file for each subject. `table.py` lists them all.

A *command* is an entry of the Raft log, with a name, a version and *fields*, which are its arguments. Every node
applies it by calling a function `(view, fields, index)`. The `View` reads the state and collects the changes, and
`index` is the entry's raft index. The function's result goes to the node that has *proposed* the command. Its docstring
lists the fields after "fields:".

These functions must be deterministic, so that all nodes that apply the same log hold the same state. They use no clock,
no randomness and no files. The proposer puts anything of that kind into the fields. A command that raises an error
changes nothing.

A change of what a command does raises the protocol number. Stored logs may still hold the command in its former
meaning, which `upgrade/cluster/commands.py` then has to provide.
"""
