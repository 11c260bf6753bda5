"""Ties the position of a script to the target that has received its changes.

A position says that the target has everything before it. That is false once the target has been replaced or emptied,
although its address is the same. So a `Binding` is stored with the position, and is compared with what the target shows
before each batch. A target only reports what it sees, as a `Sighting` of each *part*: a table, or a whole database.

Two things prove a *breach*. Either a part has another identity than before, or it is empty although a *witness* should
be there. A witness is a document that has filled the part and has not changed since, so no batch of any script or shard
can have removed its rows, not even one whose position was never stored.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from pynori.text.filters import lower

BINDING: Final = "Binding"  # the field of a position
# The field of a definition that counts how often the user has accepted the present target and kept the position.
ACCEPTANCES: Final = "Acceptances"
WITNESSES_MAX: Final = 8  # of one part. They are stored with each position, and a single unchanged one is enough.


class Sighting(NamedTuple):
    """What a target shows of one of its parts."""

    title: str  # for messages
    identity: str = ""  # differs in another part of the same name; empty if the target has none
    is_empty: bool | None = None  # None: the target does not tell


class Part(msgspec.Struct, rename="pascal", frozen=True, omit_defaults=True):
    """What a script remembers of a part that it has written to."""

    identity: str = ""
    witnesses: list[str] = []  # ids of source documents, in lower case


class Binding(msgspec.Struct, rename="pascal", frozen=True, omit_defaults=True):
    """The target to which a position belongs."""

    acceptances: int = 0  # as in the definition. Raising that counter voids the binding.
    parts: dict[str, Part] = {}  # by the names that the target gives them
    breach: str = ""  # It is kept, since whoever fills the part later does not bring back what was lost.

    @classmethod
    def of(cls, position: Mapping[str, Any], task: Mapping[str, Any]) -> Binding:
        """Return the binding of a stored position. One that has none is bound by its next batch."""
        acceptances = task.get(ACCEPTANCES) or 0
        stored = msgspec.convert(position.get(BINDING, {}), cls)
        return stored if stored.acceptances == acceptances else cls(acceptances)

    def stored(self) -> dict[str, Any]:
        """Return the fields that a position gets."""
        return {BINDING: msgspec.to_builtins(self)}

    def checked(self, sightings: Mapping[str, Sighting], is_unchanged: Callable[[str], bool]) -> Binding:
        """Return the binding with the breach that the sightings prove, if there is one.

        is_unchanged: whether the source has a document in a version before the position.
        """
        for name, sighting in sightings.items():
            part = self.parts.get(name, Part())
            if part.identity and part.identity != sighting.identity:
                return replace(self, breach=f"{sighting.title} has been replaced by another of its name")
            if sighting.is_empty and any(map(is_unchanged, part.witnesses)):
                return replace(self, breach=f"{sighting.title} has lost all that the task has written")
        return self

    def after(
        self, sightings: Mapping[str, Sighting], changed_ids: Collection[str], filled: Mapping[str, Sequence[str]]
    ) -> Binding:
        """Return the binding after a batch.

        changed_ids: of all its documents, including those that have failed, in lower case.
        filled: for each part that it has written to, the ids that can be witnesses.
        """
        parts = {
            name: replace(part, witnesses=[id for id in part.witnesses if id not in changed_ids])
            for name, part in self.parts.items()
        }
        for name in filled.keys() & sightings.keys():
            sighting = sightings[name]
            witnesses = [*parts.get(name, Part()).witnesses, *map(lower, filled[name])]
            parts[name] = Part(sighting.identity, [] if sighting.is_empty is None else witnesses[:WITNESSES_MAX])
        return replace(self, parts=parts)
