"""Unique rules, which the catalog of a database declares (`catalog.py`).

The host of a database gives them to the writer, which enforces them (`ext/pynori_core/writer/unique_rules.pyx`). The
client uses this module too, so it imports the engine only when that is needed.
"""

from __future__ import annotations

import hashlib
import re
import zlib
from collections.abc import Iterable, Mapping, Sequence
from enum import Enum, StrEnum, auto
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

import msgspec
from msgspec.structs import replace

from pynori import limits
from pynori.documents.finds import ColumnReading
from pynori.errors import InvalidArgument, with_our_errors
from pynori.letters import to_lower

if TYPE_CHECKING:
    from pynori_core.writer import UniqueValues

type FormerNames = Mapping[str, Sequence[Mapping[str, Any]]]  # by collection, in the writer's form
Path = tuple[str, ...]  # the names that lead to a field in a document
UNIQUE_PREFIX: Final = "Unique/"  # begins the name of a rule
UPSERT_SIZE_BYTES_MAX: Final = 256 * limits.KIB  # of a request to a server, whose event loop parses it
_NAME_LENGTH_MAX: Final = 100  # of the part of a name that spells the collection and the fields
_RULES_CACHED: Final = 16_384  # Each change of a catalog gives all its rules to the writer again.
_IGNORE_CASE: Final = ".ignore-case"  # ends the name of such a rule


class UnfitRule(InvalidArgument):
    """A class reads a unique field in another way than the stored rule does, or than any rule could."""

    code = "unfit_rule"


class FieldType(StrEnum):
    """The type to which a rule converts the stored values of a field."""

    ANY = "any"
    STRING = "string"  # compares as ANY does
    INTEGER = "integer"  # also of booleans
    FLOAT = "float"
    DECIMAL = "decimal"
    DATE = "date"
    DATETIME = "datetime"
    UUID = "uuid"
    TIME_OF_DAY = "time"
    DURATION = "duration"
    BASE64 = "base64"


_COLUMN_READINGS: Final = {
    FieldType.INTEGER: ColumnReading.NUMBER,
    FieldType.FLOAT: ColumnReading.FLOAT,
    FieldType.DECIMAL: ColumnReading.DECIMAL,
    FieldType.DATE: ColumnReading.DATE,
    FieldType.DATETIME: ColumnReading.DATETIME,
    FieldType.UUID: ColumnReading.UUID,
}
# The readings that no find has. See `Reading` in `ext/pynori_core/values/__init__.pxd`.
_RULE_READINGS: Final = {FieldType.TIME_OF_DAY: 14, FieldType.DURATION: 15, FieldType.BASE64: 16}


class FieldReading(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True):
    """What a rule knows of a field besides its path."""

    type: FieldType = FieldType.ANY
    default: str = ""  # The JSON of the value of a document without the field, which keeps the digits of a number.
    other_paths: tuple[Path, ...] = ()  # If a document lacks the field's path, the first of these that it has counts.

    @property
    def column_reading(self) -> ColumnReading:
        return _COLUMN_READINGS.get(self.type, ColumnReading.JSON)

    def with_paths(self, paths: Iterable[Path]) -> FieldReading:
        return replace(self, other_paths=tuple(dict.fromkeys((*self.other_paths, *paths))))

    def for_writer(self) -> dict[str, Any]:
        """Return its members in the writer's form of a rule. There are none if it changes no comparison."""
        default = msgspec.Raw(self.default.encode()) if self.default else None
        reading = _RULE_READINGS.get(self.type, self.column_reading)
        members = {"Reading": reading, "Default": default, "OtherPaths": self.other_paths}
        return {name: value for name, value in members.items() if value}


class UniqueRule(msgspec.Struct, frozen=True, rename="pascal", cache_hash=True):
    """Fields whose values are unique together in a collection."""

    collection: str
    paths: tuple[Path, ...]
    ignores_case: bool = False
    # The fields in which timestamps with a zone are equal if they name the same instant.
    time_paths: frozenset[Path] = frozenset()
    readings: tuple[FieldReading, ...] = ()  # one for each path, or none if all are empty
    # A class with code of its own for these fields has found that it reads the stored values as the rule does.
    is_interpreted: bool = False

    @property
    def readings_by_path(self) -> dict[Path, FieldReading]:
        return dict(zip(self.paths, self.readings or [FieldReading()] * len(self.paths), strict=True))

    def with_readings(self, readings: Mapping[Path, FieldReading]) -> UniqueRule:
        ordered = tuple(readings[path] for path in self.paths)
        return replace(self, readings=ordered if any(reading != FieldReading() for reading in ordered) else ())

    @property
    def fields(self) -> tuple[str, ...]:
        return tuple(".".join(path) for path in self.paths)

    @property
    def is_plain(self) -> bool:
        """Whether it is case-sensitive and has no nested field. Stored names of such rules have a simpler form."""
        return not self.ignores_case and all(len(path) == 1 for path in self.paths)

    @property
    def name(self) -> str:
        """The name by which errors and `Database.delete_index` refer to it."""
        spelt = "/".join([self.collection, *self.fields])
        unusable = r"[^A-Za-z0-9_/-]" if self.is_plain else r"[^A-Za-z0-9_/.-]|\.(?![A-Za-z0-9_])"
        name = re.sub(unusable, "_", spelt)[:_NAME_LENGTH_MAX]
        if name != spelt:
            name += f"-{zlib.crc32(to_lower(spelt).encode()):08x}"
        return UNIQUE_PREFIX + name + (_IGNORE_CASE if self.ignores_case else "")

    def is_form_of(self, other: UniqueRule) -> bool:
        """Return whether two rules of a collection have the same fields, and treat case alike."""
        return (self.paths, self.ignores_case) == (other.paths, other.ignores_case)

    def validate(self) -> None:
        """Raise InvalidArgument unless the writer can enforce it."""
        if not self.paths or not all(self.paths) or not all(all(reading.other_paths) for reading in self.readings):
            raise InvalidArgument(f"a unique rule of '{self.collection}' needs at least one field, and a name for each")
        if len(self.readings) not in (0, len(self.paths)):
            raise InvalidArgument(f"the rule '{self.name}' needs one reading for each field, got {len(self.readings)}")
        for default in filter(None, (reading.default for reading in self.readings)):
            try:
                msgspec.json.decode(default, type=str | int | float | bool)
            except msgspec.DecodeError:
                raise InvalidArgument(f"a rule's default must be the JSON of a scalar, got {default!r:.60}") from None

    def widened_by(self, declared: UniqueRule) -> UniqueRule:
        """Return this rule with what another form of it knows. It forgets nothing, so programs undo nothing.

        Raises UnfitRule if the two give a field different types or defaults.
        """
        readings = self.readings_by_path
        for path, new in declared.readings_by_path.items():
            old = readings[path]
            if old.type is not new.type and FieldType.ANY not in (old.type, new.type):
                raise self._disagreement(path, "type", old.type, new.type)
            if old.default != new.default and old.default and new.default:
                raise self._disagreement(path, "default", old.default, new.default)
            # Learning of a string would change no comparison, and yet would need an administrator.
            field_type = old.type if new.type in (FieldType.ANY, FieldType.STRING) else new.type
            readings[path] = replace(
                old.with_paths(new.other_paths), type=field_type, default=old.default or new.default
            )
        return replace(
            self.with_readings(readings),
            time_paths=self.time_paths | declared.time_paths,
            is_interpreted=self.is_interpreted or declared.is_interpreted,
        )

    def as_read_with(self, readings: Sequence[FieldReading]) -> UniqueRule:
        """Return this rule without the types and other paths that a caller with these readings does not know.

        Raises UnfitRule if the caller gives a field another type or default.
        """
        own = dict(zip(self.paths, readings, strict=True))
        self.widened_by(self.with_readings(own))
        narrowed = {}
        for path, reading in self.readings_by_path.items():
            known_paths = tuple(other for other in reading.other_paths if other in own[path].other_paths)
            is_converted = own[path].type is not FieldType.ANY or reading.type is FieldType.STRING
            narrowed[path] = replace(
                reading, type=reading.type if is_converted else FieldType.ANY, other_paths=known_paths
            )
        return self.with_readings(narrowed)

    def _disagreement(self, path: Path, subject: str, stored: str, declared: str) -> UnfitRule:
        return UnfitRule(
            f"the rule '{self.name}' has the {subject} {stored:.60} for '{'.'.join(path)}', got {declared:.60}. Make "
            f"the classes agree, or remove the rule with db.delete_index('{self.name}') and declare it again."
        )

    def renamed(self, new_paths: Mapping[Path, Path]) -> UniqueRule:
        """Return this rule with a new path for each field, which reads the old ones too.

        Everything else stays, so documents that are duplicates under this rule are so under the new one.
        """
        readings = {}
        for path, reading in self.readings_by_path.items():
            other_paths = tuple(other for other in (path, *reading.other_paths) if other != new_paths[path])
            readings[new_paths[path]] = replace(reading, other_paths=other_paths)
        time_paths = frozenset(new_paths[path] for path in self.time_paths if path in new_paths)
        # No class has compared its objects with the values under the new paths.
        rule = replace(self, paths=tuple(sorted(readings)), time_paths=time_paths, is_interpreted=False)
        return rule.with_readings(readings)

    def with_defaults_of(self, other: UniqueRule | None) -> UniqueRule:
        """Return this rule with the default of another form of it, for each field to which both give one."""
        readings = self.readings_by_path
        for path, reading in ({} if other is None else other.readings_by_path).items():
            if reading.default and readings[path].default:
                readings[path] = replace(readings[path], default=reading.default)
        return self.with_readings(readings)

    def with_other_paths(self, other_paths: Mapping[Path, Iterable[Path]]) -> UniqueRule:
        """Return this rule with further paths for its fields, which count before those that it has."""
        readings = self.readings_by_path
        for path, others in other_paths.items():
            further = tuple(other for other in others if other != path)
            readings[path] = replace(readings[path], other_paths=further).with_paths(readings[path].other_paths)
        return self.with_readings(readings)

    def with_later_names(self, rules: Iterable[UniqueRule]) -> UniqueRule:
        """Return this rule with the paths to which other rules say that its fields with a default have moved.

        It would otherwise take each renamed value for the default.
        """
        readings = self.readings_by_path
        for rule in rules:
            for later_path, later in rule.readings_by_path.items():
                for path in readings.keys() & later.other_paths:
                    if readings[path].default:
                        readings[path] = readings[path].with_paths([later_path])
        return self.with_readings(readings)

    def compares_times(self, path: Path) -> bool:
        return self.ignores_case or path in self.time_paths

    def for_writer(self) -> dict[str, Any]:
        """Return the rule as the writer reads and stores it. Its `Id` changes with its meaning. Do not change it."""
        return _for_writer(self)


@lru_cache(_RULES_CACHED)
def _for_writer(rule: UniqueRule) -> dict[str, Any]:
    meaning: dict[str, Any] = {
        "Name": rule.name,
        "Paths": rule.paths,
        "IgnoresCase": rule.ignores_case,
        "AreTimes": [rule.compares_times(path) for path in rule.paths],
    }
    if any(fields := [reading.for_writer() for reading in rule.readings]):
        meaning["Fields"] = fields
    digest = hashlib.blake2b(msgspec.json.encode([rule.collection, meaning]), digest_size=7).digest()
    return {"Id": int.from_bytes(digest, "little"), **meaning}


@with_our_errors
def value_under(rule: UniqueRule, document_json: bytes) -> bytes | None:
    """Return bytes that are equal for the documents that are duplicates under a rule, or None without a value."""
    return _values_of(rule).read(document_json)


def have_one_value(rule: UniqueRule, first_json: bytes, second_json: bytes) -> bool:
    """Return whether two documents are duplicates under a rule. Missing values are never the same."""
    value = value_under(rule, first_json)
    return value is not None and value == value_under(rule, second_json)


@lru_cache(_RULES_CACHED)
def _values_of(rule: UniqueRule) -> UniqueValues:
    from pynori_core.writer import UniqueValues

    return UniqueValues(msgspec.json.encode(rule.for_writer()))


class Suspension(Enum):
    """Why the rules of a database refuse every new value: another instance may be taking it."""

    MULTI_MASTER = auto()
    CONVERTING = auto()  # It is about to be strong, so the refusal asks for another attempt.


class UpsertRequest(msgspec.Struct, rename="pascal", omit_defaults=True):
    """The body of `POST /bulk_docs/upsert`. The *owner* is the document that has the same value in the `paths`."""

    collection: str
    paths: tuple[Path, ...]  # those of a rule
    document: msgspec.Raw
    id: str  # under which the document is stored if there is no owner
    free_id: str = ""  # No document may have this id then: a generated `id`, or the bare id of its key.
    id_field: str = ""  # receives the id of the owner
    kept_field: str = ""  # keeps the value that it has in the owner
    spares_marked: bool = False  # It is declined if the owner has a class mark, which only the client can judge.
    # How the caller reads each path, or none for plain JSON. It is declined unless it reads the owner's value too.
    readings: tuple[FieldReading, ...] = ()


class Upserted(msgspec.Struct, rename="pascal"):
    """The result of an `UpsertRequest`."""

    id: str = ""  # "": it is declined, and nothing was written
    change_vector: str = ""
    kept_json: str = ""  # of the `kept_field`, if an owner was replaced


def encode_rules(
    rules: Iterable[UniqueRule],
    suspension: Suspension | None = None,
    is_shard: bool = False,
    former_names: FormerNames | None = None,
) -> bytes:
    """Return the argument of `DocumentWriter.enforce_unique`."""
    from pynori_core.documents import key_of

    flags = {"IsSuspended": True, "IsConverting": suspension is Suspension.CONVERTING} if suspension else {}
    if is_shard:
        flags["IsSharded"] = True
    by_collection: dict[str, Any] = {}
    for rule in rules:
        by_collection.setdefault(key_of(rule.collection).decode(), []).append(rule.for_writer() | flags)
    if former_names:
        by_collection[""] = {key_of(collection).decode(): names for collection, names in former_names.items()}
    return msgspec.json.encode(by_collection) if by_collection else b""
