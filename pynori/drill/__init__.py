"""`pynori drill`: server processes on this machine under faults and load, and checks of what their clients were told.

From the bottom up: `exchange_history`, `key_history` (linearizability); `launcher`, `relays`, `nodes` (processes and
their links); `workload`, and the workloads `documents`, `stories`, `key_clients`, `keys`, `subscriptions`, `peaks`;
`faults`; `run`.
"""
