"""The options of an import or an export of a dump: which types of items and which collections it covers, and how."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

import msgspec
from pynori_core.documents import key_of

from pynori import limits
from pynori.documents.catalog import FIELD as CATALOG
from pynori.errors import InvalidArgument
from pynori.letters import to_lower
from pynori.security.keys import Key

DEFAULT_TYPES = frozenset({
    "DatabaseRecord", "Documents", "Attachments", "RevisionDocuments", "Conflicts", "Indexes", "Identities",
    "CompareExchange", "CounterGroups", "Subscriptions", "TimeSeries", "TimeSeriesDeletedRanges",
    "ReplicationHubCertificates",
})  # fmt: skip
TYPES = DEFAULT_TYPES | {"Tombstones", "CompareExchangeTombstones"}
_TYPE_NAMES = {to_lower(name): name for name in TYPES} | {
    "counters": "CounterGroups", "revisions": "RevisionDocuments", "legacyattachments": "Attachments",
    "legacydocumentdeletions": "Tombstones", "legacyattachmentdeletions": "Tombstones",
}  # fmt: skip


class _Given(msgspec.Struct, rename="pascal"):
    operate_on_types: str | list[str] | None = None
    operate_on_database_record_types: str | list[str] | None = None
    operate_on_database_record_type: str | list[str] | None = None  # as the Node.js client spells it
    collections: list[str] | None = None
    include_expired: bool | None = None
    include_artificial: bool | None = None
    include_archived: bool | None = None
    remove_analyzers: bool | None = None
    skip_revision_creation: bool | None = None
    transform_script: str | None = None
    transform_versions: bool | None = None
    include_secrets: bool | None = None
    replace: bool | None = None
    encryption_key: str | None = None
    compression_algorithm: str | None = None
    max_read_ops_per_second: int | None = None


@dataclass(frozen=True, slots=True)
class DumpOptions:
    """The options of RavenDB's smuggler, which is its tool for imports and exports, and those that a restore adds."""

    types: frozenset[str] = DEFAULT_TYPES
    record_parts: frozenset[str] | None = None  # The lower-case names of the record's parts. None means all.
    # The keys (`key_of`) of the collections to cover. An empty set means all.
    collections: frozenset[bytes] = field(default_factory=frozenset)
    include_expired: bool = True
    include_artificial: bool = False
    include_archived: bool = True
    remove_analyzers: bool = False
    skip_revision_creation: bool = False
    script: str = ""
    # The defaults of the next two are RavenDB's behaviour. The command line and the Studio send the opposite.
    transforms_versions: bool = False  # The script also runs on revisions and on versions in conflict.
    include_secrets: bool = True  # An export has the connection strings, and the tasks that use them.
    # Whether the caller has said if the dump may replace what differs. RavenDB's clients do not, and it then does.
    is_guarded: bool = False
    replaces: bool = True
    key: Key | None = None
    is_gzip: bool = False
    items_per_s_max: int = 0  # 0: no bound
    is_restore: bool = False  # A backup is being restored, so the file's settings are imported too.
    disable_tasks: bool = True
    # What the caller may do. Parts that need more are left out.
    is_admin: bool = True
    is_operator: bool = True

    @classmethod
    def for_restore(cls, disable_tasks: bool = False, skip_indexes: bool = False) -> DumpOptions:
        """Return the options for restoring the last file of a chain of backups."""
        types = TYPES - {"Indexes"} if skip_indexes else TYPES
        return cls(types, skip_revision_creation=True, is_restore=True, disable_tasks=disable_tasks)

    @classmethod
    def from_json(cls, json: bytes) -> DumpOptions:
        """Parse the options that a client has sent. A name may begin in lower case. Raises InvalidArgument."""
        try:
            named = msgspec.json.decode(json.removeprefix(b"\xef\xbb\xbf").strip() or b"{}", type=dict)
            given = msgspec.convert({name[:1].upper() + name[1:]: each for name, each in named.items()}, _Given)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise InvalidArgument(f"the options cannot be read: {error}") from None
        compression = to_lower(given.compression_algorithm or "zstd")
        if compression not in ("zstd", "gzip"):
            raise InvalidArgument("'CompressionAlgorithm' must be Zstd or Gzip")
        if given.max_read_ops_per_second is not None and given.max_read_ops_per_second < 1:
            raise InvalidArgument("'MaxReadOpsPerSecond' must be 1 or more")
        if any(len(name.encode()) > limits.ID_SIZE_BYTES_MAX for name in given.collections or ()):
            raise InvalidArgument(f"a name in 'Collections' must have at most {limits.ID_SIZE_BYTES_MAX} bytes")
        parts = given.operate_on_database_record_types
        parts = given.operate_on_database_record_type if parts is None else parts
        return cls(
            types=DEFAULT_TYPES if given.operate_on_types is None else types_of(given.operate_on_types),
            record_parts=None if parts is None else frozenset(map(to_lower, _words(parts))),
            collections=frozenset(map(key_of, given.collections or ())),
            include_expired=given.include_expired is not False,
            include_artificial=bool(given.include_artificial),
            include_archived=given.include_archived is not False,
            remove_analyzers=bool(given.remove_analyzers),
            skip_revision_creation=bool(given.skip_revision_creation),
            script=(given.transform_script or "").strip(),
            transforms_versions=bool(given.transform_versions),
            include_secrets=given.include_secrets is not False,
            is_guarded=given.replace is not None,
            replaces=given.replace is not False,
            key=Key(given.encryption_key, "'EncryptionKey'") if given.encryption_key else None,
            is_gzip=compression == "gzip",
            items_per_s_max=given.max_read_ops_per_second or 0,
        )

    def has_collection(self, name: str) -> bool:
        if not self.collections:
            return True
        return len(name.encode()) <= limits.ID_SIZE_BYTES_MAX and key_of(name) in self.collections

    def has_record_part(self, name: str) -> bool:
        """The catalog always counts as chosen, because RavenDB's clients list only the parts that they know."""
        return self.record_parts is None or to_lower(name) in self.record_parts or name == CATALOG

    @property
    def looks_at_documents(self) -> bool:
        """Whether any document may be changed or skipped for its content."""
        return bool(self.script) or not self.include_expired


def types_of(names: str | Iterable[str]) -> frozenset[str]:
    """Return the canonical names for a list of item types, or for a string with commas between them.

    Raises InvalidArgument for an unknown type.
    """
    words = [word for word in _words(names) if word.lower() not in ("none", "unknown")]
    for word in words:
        if word.lower() not in _TYPE_NAMES:
            raise InvalidArgument(f"unknown dump item type '{word[:40]}'; expected one of {', '.join(sorted(TYPES))}")
    return frozenset(_TYPE_NAMES[word.lower()] for word in words)


def _words(names: str | Iterable[str]) -> list[str]:
    return (names if isinstance(names, str) else ",".join(names)).replace(",", " ").split()
