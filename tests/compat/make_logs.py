"""Writes logs/RELEASE.json: short Raft logs, with the changes that a release makes for each entry.

Run it with the interpreter of that release, from outside this checkout: python -P tests/compat/make_logs.py
"""

import json
from pathlib import Path
from typing import Any

import msgspec

import pynori
from pynori.cluster.consensus.state_machine import StateMachine
from pynori.cluster.consensus.store import SMALL_TABLES, Round, Store
from pynori.cluster.model import records, topology
from pynori.cluster.raft.membership import encode_change
from pynori.cluster.raft.types import Entry, EntryKind, Membership

HERE = Path(__file__).parent
PROPOSER = 7
GROUP = "G" * 22  # the id of every database


def apply_log(entries: list[tuple[int, bytes]]) -> list[dict[str, Any]]:
    """Apply entries, each a kind with its data, to an empty state. Return what each has done, in JSON's types."""
    store = Store.open(None, None)
    try:
        machine = StateMachine(store.load(SMALL_TABLES), store, PROPOSER, lambda change, index: Membership())
        effects = []
        for index, (kind, data) in enumerate(entries, 2):
            applied = machine.apply([Entry(1, index, data, EntryKind(kind))])
            store.write(Round(applied=index, applied_term=1, changes=applied.changes))
            machine.publish(applied)
            changes = {f"{table} {key}": value for (table, key), value in sorted(applied.changes.items())}
            errors = [type(result).__name__ for _, result in applied.results if isinstance(result, Exception)]
            effects.append(json.loads(json.dumps({"changes": changes, "errors": errors}, default=bytes.hex)))
        return effects
    finally:
        store.close()


def _command(name: str, version: int, /, **fields: Any) -> tuple[int, bytes]:
    return EntryKind.NORMAL, msgspec.msgpack.encode([PROPOSER, 1, 0, name, version, fields])


def _joining(tag: str, level: int) -> tuple[int, bytes]:
    return encode_change(topology.addition(tag, ord(tag), f"http://{tag}", topology.MEMBER, level=level))


def _create(name: str, consistency: str = "Eventual", node: str = "A") -> tuple[int, bytes]:
    given = {"DatabaseName": name, "Settings": {"Replication.Consistency": consistency}}
    record = records.new_record(given, [node], (GROUP, "TRANSACTIONS"))
    return _command("database.create", 2, record=record, factor=1, candidates=[node], away=[])


def _delete(name: str, **fields: Any) -> tuple[int, bytes]:
    return _command("database.delete", 2, **{"name": name, "hard": True, "nodes": None, "spared": []} | fields)


def _stories() -> dict[str, list[tuple[int, bytes]]]:
    """Return the logs by name. Their examples of commands are those of levels/."""
    of_4 = json.loads((HERE / "levels" / "4.json").read_text())
    of_5 = json.loads((HERE / "levels" / "5.json").read_text().replace("GROUP", GROUP))
    void = _command("once", 1, **of_5["once"])
    token = _command("token.create", 1, **of_4["token.create"])
    begin = _command("sharding.begin", 1, **of_5["sharding.begin"])
    index_fields = {key: value for key, value in of_5["index.put"].items() if key != "untracked_loads"}
    [definition] = index_fields["definitions"]
    two_spellings = [_joining("B", 5), _create("db"), _delete("db"), _create("DB", node="B"), _delete("DB")]
    transaction = {"database": "db", "changes": [], "guarded": True}
    subscription = {"SubscriptionId": 0, "SubscriptionName": "s", "Query": "from Users", "IncludeDeletions": False}
    guard = topology.Guard(["A", "B"])
    return {
        "two spellings below level 5": two_spellings,
        "two spellings at level 5": [void, *two_spellings],
        "sharding during a conversion below level 5": [_create("db", "Strong"), begin],
        "sharding during a conversion at level 5": [void, _create("db", "Strong"), begin],
        "newcomers": [_joining("B", 3), token, _joining("C", 3), _joining("D", 4), void, _joining("E", 4)],
        "a guarded removal": [_joining("B", 4), encode_change(topology.removal("B", ord("B"), guard))],
        "kept files": [_create("db"), _delete("db", hard=False, notes_kept_files=True)],
        "corrections": [_create("db"), _command("index.put", 2, **of_5["index.put"])],
        "consumers": [
            _create("db"),
            _command("subscription.create", 1, database="db", group=GROUP, entry=subscription),
            _command("subscription.update", 1, database="db", group=GROUP, name="s", changes={"Consumers": ["a"]}),
        ],
        "commands that are no longer proposed": [
            _create("db"),
            _command("shards.upgrade", 1),
            _command("index.put", 1, **index_fields, definition=definition | {"LockMode": "LockedError"}),
            _command("index.delete", 1, database="db", name=definition["Name"]),
            _command("compare_exchange.put", 1, database="db", key="k", index=0, value="1"),
            _command("compare_exchange.transact", 1, **transaction, documents=[_document("Users/1")]),
            _command("compare_exchange.transact", 2, **transaction, documents=[_document("Users/2")], ticks=5),
            _command("compare_exchange.applied", 1, database="db", until=8),
            _command("database.created", 1, name="db"),
            _command("database.delete", 1, name="db", hard=False),
            _command("database.deleted", 1, name="db"),
        ],
    }


def _document(id: str) -> dict[str, Any]:
    return {"id": id, "guard": 0, "document": "{}"}


def main() -> None:
    bootstrap = _command("cluster.bootstrap", 1, topology_id="T", topology=topology.first("A", 1, "http://A"))
    lines = []
    for name, story in _stories().items():
        entries = [bootstrap, *story]
        steps = (
            json.dumps({"kind": int(kind), "data": data.hex(), **effects})
            for (kind, data), effects in zip(entries, apply_log(entries), strict=True)
        )
        lines.append(f"{json.dumps(name)}: [\n" + ",\n".join(steps) + "\n]")
    (HERE / "logs" / f"{pynori.__version__}.json").write_text("{\n" + ",\n".join(lines) + "\n}\n")


if __name__ == "__main__":
    main()
