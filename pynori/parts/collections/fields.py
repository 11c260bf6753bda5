"""Refuses the rename of a field that an index, a subscription, a task or a schema would miss.

None of them can follow a rename by itself. A subscription on the old name would skip the renamed documents for good,
and a schema would no longer validate the field. So a definition that has the old name must read the new one too.

Scripts cannot be analysed, so any occurrence of the old name as a word counts, even that of another object's field.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

import msgspec

from pynori.documents.classes import FieldRename
from pynori.errors import MissedRename
from pynori.parts import schemas
from pynori.parts.collections.dependants import ALL_DOCUMENTS, Dependant, Language
from pynori.text.filters import lower

_WORD: Final = r"(?<!\w){}(?!\w)"
# These match where a definition reads a name, and not where it gives that name to a result.
_READINGS: Final = {
    Language.RQL: r"""(?<!\w)(?<![aA][sS] )(?<![aA][sS] ['"]){}(?!\w|['"]?\s*:)""",
    Language.CODE: r"""(?:\.|\[\s*['"]){}(?!\w)""",
    Language.JSON: '"{}"',
}


def list_schemas(record: Mapping[str, Any]) -> Iterator[Dependant]:
    """Yield the schemas in a database's record. Disabled ones count too, since they can be enabled again."""
    for collection, validator in ((record.get(schemas.FIELD) or {}).get(schemas.VALIDATORS) or {}).items():
        # Decoding it replaces the escapes in its names.
        source = msgspec.json.encode(msgspec.json.decode(validator["Schema"])).decode()
        yield Dependant(f"the schema of '{collection}'", [collection], source=source, language=Language.JSON)


def refuse_missed_rename(collection: str, rename: FieldRename, dependants: Iterable[Dependant]) -> None:
    """Raise MissedRename, which lists all that stands in the way of a rename."""
    names = {lower(collection), ALL_DOCUMENTS}
    titles = [
        dependant.title
        for dependant in dependants
        if names.intersection(map(lower, (*dependant.reads, *dependant.writes))) and _would_miss(dependant, rename)
    ]
    if titles:
        old_path = ".".join(rename.old)
        new_path = ".".join(rename.new)
        listed = " and ".join(dict.fromkeys(titles))
        raise MissedRename(
            f"'{old_path}' of '{collection}' cannot be renamed to '{new_path}', because {listed} would still use "
            f"only the old name. First make each use '{new_path}', or delete it until the rename is done."
        )


def _would_miss(dependant: Dependant, rename: FieldRename) -> bool:
    def has(pattern: str, name: str) -> bool:
        return re.search(pattern.format(re.escape(name)), dependant.source) is not None

    reading = _READINGS[dependant.language]
    mention = reading if dependant.language is Language.JSON else _WORD
    if not all(has(mention, name) for name in rename.old if name != "*"):
        return False
    new_names = set(rename.new) - set(rename.old)
    return not new_names or not all(has(reading, name) for name in new_names)
