"""`pynori drill`: runs local servers under faults and load, and checks that they keep what they have acknowledged.

The modules, from the lowest layer to the highest:

- `exchange_history` and `key_history` check that histories of operations are linearizable.
- `launcher` and `nodes` run the server processes, and `relays` the links between them.
- `workload` has the types that all workloads share.
- The workloads are `documents` (writes at random nodes), `stories` (short scenarios with a known outcome), `keys` (the
  key-value service, with the clients of `key_clients`), `subscriptions`, and `peaks` (bursts of load).
- `faults` injects the faults. Those that last until the cluster has coped with them are in `mishaps`.
- `run` runs one drill.
"""
