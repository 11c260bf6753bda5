"""`pynori drill`: runs local servers under faults and load, and checks that they keep what they have acknowledged.

The modules, from the lowest layer to the highest:

- `exchange_history`, `key_history` and `namespace_history` check that histories of operations are linearizable, the
  last by the rules of `namespace_model`. `watch_history` checks the events of watches.
- `append_history` checks that transactions are strictly serializable, and `strong_clients` makes such transactions.
- `launcher` and `nodes` run the server processes, and `relays` the links between them.
- `workload` has the types that all workloads share.
- `key_clients`, `namespace_clients` and `watchers` are the clients of the key-value service, and `key_calls` has what
  the last two share. `service_clients` runs them together, here and in the simulation.
- The workloads are `documents` (writes at random nodes), `stories` (short scenarios with a known outcome), `keys` (the
  key-value service), `subscriptions`, `shards` (transfers during reshardings), `strong` (a strong database), and
  `peaks` (bursts of load).
- `faults` injects the faults. Those that last until the cluster has coped with them are in `mishaps`.
- `run` runs one drill.
"""
