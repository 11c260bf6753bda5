"""What an ETL task owns in its target, and so may replace and delete.

A task's definition records that in `Owned`: by the lower-case name of each table or collection, the columns that the
task has filled. A task *claims* a name before its first write to it, which succeeds only while the target has no data
there, and claims a column before it first fills it, which succeeds only while no row has a value in it. The record is
stored before the write, and outlives a reset.

In another document database, a claim only keeps the task from starting on an occupied collection. There the task owns
single documents, which it knows by their marks (`targets/marks.py`).

A task without the field owns everything that it writes to. RavenDB's clients create such tasks.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from pynori.errors import Conflict
from pynori.letters import to_lower

Owned = Mapping[str, Sequence[str] | None]  # None stands for all columns
EVERY_NAME: Final = "*"  # for a task that copies all collections, and may replace what they have at the target
# Among the columns of a table: the task may also claim those that have values. For a collection: it may also replace
# and delete documents that it has not written.
ANY_COLUMN: Final = "*"
MARK: Final = "Mark"  # the field of a definition from which the marks of the task's documents are made
# The field of a definition that lists, by collection, the kinds of extensions that only an earlier script has sent.
DROPPED: Final = "Dropped"


def unclaimed(owned: Owned | None, names: Iterable[str]) -> list[str]:
    """Return those tables or collections that a task does not own."""
    if owned is None or EVERY_NAME in owned:
        return []
    return [name for name in dict.fromkeys(names) if to_lower(name) not in owned]


def may_replace(owned: Owned | None, collection: str) -> bool:
    """Return whether a task may replace and delete those documents of a collection that it has not written."""
    if owned is None:
        return True
    rights = (owned.get(name, ()) for name in (to_lower(collection), EVERY_NAME))
    return any(columns is None or ANY_COLUMN in columns for columns in rights)


def merged(owned: Owned, claims: Owned) -> Owned:
    """Return what a task owns after further claims."""
    result = dict(owned)
    for name, columns in claims.items():
        earlier = result.get(name, ())
        result[name] = None if earlier is None or columns is None else sorted({*earlier, *columns})
    return result


def with_any_column(owned: Owned, names: Iterable[str]) -> Owned:
    """Return what a task owns once it may replace the data of these tables or collections."""
    return merged(owned, dict.fromkeys(names, (ANY_COLUMN,)))


def without_any_column(owned: Owned) -> Owned:
    """Return what a task owns once it may no longer claim columns that have values."""
    return {name: columns and sorted(set(columns) - {ANY_COLUMN}) for name, columns in owned.items()}


def other_data(address: str, description: str, example_id: object) -> Conflict:
    """Return the refusal of a target that has data which the task has not written."""
    return Conflict(
        f"{address} already has {description}, such as '{str(example_id)[:100]}', which the task has not written. "
        "Choose an empty target. To let the task replace and delete what has the ids of its documents, add --replace "
        "to `pynori etl create` or `update` (replace=true over HTTP)."
    )
