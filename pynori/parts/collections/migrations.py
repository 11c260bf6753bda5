"""Reads and copies the records of migrations, so that none is skipped or runs twice after a rename."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

import msgspec
from pynori_core.documents import Batch

from pynori.documents.collection_names import record_id
from pynori.errors import InvalidArgument, with_our_errors
from pynori.parts.collections.contents import Row, Shard, with_metadata
from pynori.text.filters import lower

Records = Mapping[str, Row]  # by the lower-case name of the migration


class _State(msgspec.Struct, rename="pascal"):
    last: str = ""
    finished: str | None = None
    runner: str = ""


_state_of = msgspec.json.Decoder(_State).decode


async def read_records(shards: Sequence[Shard], collection: str, all_collections: Iterable[str]) -> Records:
    prefix = lower(record_id(collection, ""))
    # The records of a collection `Logs/Old` begin with the prefix of `Logs` too.
    all_prefixes = (lower(record_id(name, "")) for name in all_collections)
    longer_prefixes = tuple(other for other in all_prefixes if len(other) > len(prefix))
    rows = {lower(row.id): row for shard in shards for row in await shard.by_prefix(prefix)}
    return {id.removeprefix(prefix): row for id, row in rows.items() if not id.startswith(longer_prefixes)}


def refuse_running(records: Records) -> None:
    for name, row in records.items():
        if _state_of(row.json).runner:
            raise InvalidArgument(f"the migration '{name}' is running, or its program was killed. Finish it first.")


def refuse_other_progress(old_name: str, old_records: Records, new_name: str, new_records: Records) -> None:
    if names := sorted(name for name, _ in _progress_of(old_records) ^ _progress_of(new_records)):
        raise InvalidArgument(
            f"the migration '{names[0]}' has not made the same progress in '{old_name}' and '{new_name}'. "
            "Finish it in both first."
        )


def refuse_unknown_state(old_name: str, old_records: Records, new_name: str, new_records: Records) -> None:
    """Refuse to fill a name whose migrations the documents may or may not have been through, as after a copy."""
    if names := sorted(new_records.keys() - old_records.keys()):
        id = new_records[names[0]].id
        own_id = record_id(old_name, id[len(record_id(new_name, "")) :])
        raise InvalidArgument(
            f"the migration '{names[0]}' has run in '{new_name}', and it is not known whether the documents of "
            f"'{old_name}' need it. If they do, call db.delete({id!r}). If not, call "
            f"db.put({own_id!r}, db.get({id!r}))."
        )


def _progress_of(records: Records) -> set[tuple[str, str | None]]:
    states = {name: _state_of(row.json) for name, row in records.items()}
    return {(name, None if state.finished else state.last) for name, state in states.items()}


@with_our_errors
def batch_of_copies(old_records: Records, new_name: str, new_records: Records, replaces: bool) -> Batch:
    """Return the writes that give the new name the old one's records. With `replaces`, it keeps none of its own."""
    batch = Batch()
    for name, row in old_records.items():
        if name not in new_records:
            batch.put(record_id(new_name, name), with_metadata(row.json, {}), "")
        elif replaces:
            batch.put(new_records[name].id, with_metadata(row.json, {}), new_records[name].change_vector)
    for name, row in new_records.items():
        if replaces and name not in old_records:
            batch.delete(row.id, row.change_vector)
    return batch
