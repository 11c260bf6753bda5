"""The shards of the key-value service: many Raft groups on one host, and the state machine of keys.

From the bottom up: `types`, `messages`, the disks; `node` (what all parts share), `replicas` (files), `routing` (calls
without a leader), `roles`, `snapshots`, `doubts`, `elections`, `moves`, `control` (the engine's slow path); `machine`,
`scans`, `watches`, `exports`, `keys`; `host`, `links`. The steady path is `pynori_core.shards`.
"""
