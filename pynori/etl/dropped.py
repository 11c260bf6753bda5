"""Finds what a task has written to another document database, and would no longer write after a change.

Nothing updates or deletes such *dropped* output, so the user has to choose to leave it (`redefinition.py`).
`pynori/verify/leftovers.py` finds and removes it.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from pynori.etl.definitions import Definition, Transform
from pynori.etl.ownership import DROPPED, EVERY_NAME, Owned
from pynori.letters import to_lower

Output = tuple[str, str]  # a collection in lower case, and _DOCUMENTS or a kind of extension
ATTACHMENTS: Final = "attachments"
COUNTERS: Final = "counters"
SERIES: Final = "time series"
_DOCUMENTS: Final = "documents"
# By the name of each kind of extension: the method that adds one, and how a behavior function for it begins.
_EXTENSIONS: Final = {
    ATTACHMENTS: ("addAttachment", ()),
    COUNTERS: ("addCounter", ("loadcountersof",)),
    SERIES: ("addTimeSeries", ("loadtimeseriesof",)),
}


def dropped_outputs(earlier: Definition, task: Definition) -> set[Output]:
    """Return what only the earlier of two valid definitions writes, as far as the task has claimed its collections."""
    owned = earlier.get("Owned") or {}
    before = {output for script in earlier["Transforms"] for output in _outputs(Transform.of(script), owned)}
    copied = {name for script in earlier["Transforms"] for name in _copied_names(Transform.of(script), owned)}
    after = _maintained(task, copied)
    return {(name, part) for name, part in before - after if name in owned or EVERY_NAME in owned}


def describe(outputs: set[Output]) -> str:
    """Name outputs for a message, as in "the documents of 'lines'"."""
    return ", ".join(
        f"the {part} of " + ("other collections" if name == EVERY_NAME else f"'{name}'")
        for name, part in sorted(outputs)
        if part == _DOCUMENTS or (name, _DOCUMENTS) not in outputs
    )


def extensions_after(earlier: Definition, task: Definition, outputs: set[Output]) -> dict[str, list[str]]:
    """Return the field DROPPED of a task after a change that drops these outputs."""
    recorded = {(name, part) for name, parts in (earlier.get(DROPPED) or {}).items() for part in parts}
    left = {(name, part) for name, part in recorded | outputs if part != _DOCUMENTS}
    extensions: dict[str, list[str]] = {}
    for name, part in sorted(left - _maintained(task, {name for name, _ in left})):
        extensions.setdefault(name, []).append(part)
    return extensions


def _maintained(task: Definition, copied: set[str]) -> set[Output]:
    """Return what a task keeps up to date. copied: the collections in which the target has copies."""
    outputs: set[Output] = set()
    for transform in map(Transform.of, task["Transforms"]):
        # A script that copies everything goes on with the earlier copies, but not with generated objects.
        written = set(_outputs(transform, dict.fromkeys(copied)))
        if transform.mentions(*(adder for adder, _ in _EXTENSIONS.values())):  # It replaces each copy as a whole.
            written |= {(name, part) for name, _ in written for part in _EXTENSIONS}
        outputs |= written
    return outputs


def _outputs(transform: Transform, owned: Owned) -> Iterator[Output]:
    """Yield each collection that a script writes to with each part that it writes there."""
    for name in transform.loaded() or transform.collections or owned:
        yield to_lower(name), _DOCUMENTS
    behaviors = [to_lower(name) for name in transform.behaviors()]
    for part, (adder, prefixes) in _EXTENSIONS.items():
        if transform.loaded() and transform.mentions(adder):  # It may add them to any object that it loads.
            yield from ((to_lower(name), part) for name in transform.loaded())
        elif not transform.loaded() or any(name.startswith(prefixes) for name in behaviors):
            yield from ((name, part) for name in _copied_names(transform, owned))


def _copied_names(transform: Transform, owned: Owned) -> set[str]:
    """Return the collections in which a script may write documents under the ids of their originals."""
    read, loaded = ({to_lower(name) for name in names} for names in (transform.collections, transform.loaded()))
    return read & loaded if read and loaded else read or loaded or set(owned)
