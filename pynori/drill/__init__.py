"""`pynori drill`: runs local servers under faults and load, and checks that they keep what they have acknowledged.

From the bottom up: `exchange_history`, `key_history` (linearizability); `launcher`, `relays`, `nodes` (processes and
their links); `workload`, and the workloads `documents`, `stories`, `key_clients`, `keys`, `subscriptions`, `peaks`;
`faults`; `run`.
"""
