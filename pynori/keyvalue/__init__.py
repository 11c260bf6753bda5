"""The shards of the key-value service: many Raft groups on one node, and the state machine that stores the keys.

Each shard is a Raft group. A *host* (`host.py`) runs all groups of one node on one event loop. Its *engine*, the
extension `pynori_core.keyvalue`, handles the *steady path*: appending, committing, applying and reading while a shard
has a working leader. For everything else the engine calls the modules of this package. From the bottom up, they are:

- Definitions: `types`, `messages`, and `callbacks` (what the engine asks of Python).
- Raft: `node` (state that all parts share), `replicas` (files), `routing` (calls without a leader), `roles`,
  `snapshots`, `recovery_guards`, `elections`, `moves`, `deadlines` and `retention`.
- The state machine: `commands`, `records`, `locks`, `leases`, `transactions`, `expiration`, `events`, `queries`,
  `parts` and `machine`.
- Calls to the state machine: `arguments`, `tokens`, `used_shards`, `scans`, `watches`, `exports`, `keys` and
  `namespaces`.
- `control`, which implements the engine's callbacks, and `host`.
- A host's disk and network: `disk` or `memory_disk`, and `links`.
- `reforming`, which changes the files while no host has them open.

These terms recur:

- A shard's *founders* are its first voters. The cluster records them when the shard is first written to.
- A *hashed key* is a key outside any namespace. The hash of the key itself selects its shard.
- *Shard time* is a clock of each shard, in milliseconds, which the leader advances with its monotonic clock. A `stamp`
  is the shard time of a log entry. TTLs are measured in it.
- An *outcome* is the encoded result of a command or a query.
- `Group.before` is the index just before the first entry that is still in the log.

DESIGN.md has the rules of Raft, and FORMAT.md the formats of files and frames.
"""
