"""The shards of the key-value service: many Raft groups on one host, and the state machine of keys.

From the bottom up: `types`, `messages`, `callbacks` (what the engine asks of Python);
`node` (what all parts share), `replicas` (files), `routing` (calls without a leader), `roles`,
`snapshots`, `recovery_guards`, `elections`, `moves`, `deadlines`, `retention`;
the state machine: `commands`, `records`, `locks`, `leases`, `transactions`, `expiration`, `events`, `queries`, `parts`,
`machine`; its calls: `arguments`, `tokens`, `used_shards`, `scans`, `watches`, `exports`, `keys`, `namespaces`;
`control` (the engine's slow path), `host`;
and what a host is given: `disk` or `memory_disk`, and `links`.
`reforming` changes the files while no host has them.
The steady path is `pynori_core.keyvalue`. DESIGN.md has the rules of Raft, and FORMAT.md the bytes.
"""
