"""The routes of a sharded database: how each is forwarded to a shard, or split among them and merged.

Any node can take a request for a sharded database, and is then its *orchestrator* (`orchestrator.py`). Each route has a
`Rule` that says how the orchestrator serves it. `rules.py` has the common rules, most other modules list theirs in a
table `RULES`, and `table.py` attaches them to the routes.

Work on another shard is either a forwarded HTTP request (`forwarding.py`) or a named *call*. A module's `register`
function adds the functions that serve its calls on the shards.
"""
