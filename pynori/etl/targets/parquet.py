"""ETL to Parquet: each batch adds one file to each partition that it has rows for, in a folder or a bucket.

The name of a file counts the changes that the script has stored before it, so a batch that is repeated replaces its own
files. The types of a table's columns are remembered with the position. They only widen: integer, decimal, double.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Sequence
from datetime import UTC, datetime
from decimal import Context, Decimal
from typing import Any, Final
from urllib.parse import quote

from pynori import limits
from pynori.backup.destinations import Bucket, Destination, Folder
from pynori.backup.schedule import Schedule
from pynori.errors import InvalidArgument
from pynori.etl.definitions import Definition
from pynori.etl.folders import Folders
from pynori.etl.script import LOAD, TRANSFORMATION, Entry, Failed, Load
from pynori.etl.targets.base import METADATA, Refused, Setting, Target, encode, own_metadata
from pynori.parts.fields import OBJECTS, TEXT, typed
from pynori.runtime.extras import require_extra
from pynori.runtime.net.address import is_secure
from pynori.runtime.scheduling import jobs

ID_COLUMN, TIME_COLUMN = "_id", "_lastModifiedTime"
Types = dict[str, str]  # by column, in RavenDB's words
STRING, BOOLEAN, TIMESTAMP = "String", "Boolean", "DateTime"
_NUMBERS: Final = ("Int64", "Decimal", "Double")  # each holds those before it
_KINDS: Final = ("Local", "S3", "Azure", "Glacier", "GoogleCloud", "Ftp")
_TIMESTAMP: Final = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d{1,7})?(?:Z|[-+]\d\d:\d\d)?")
_DECIMAL_STEP, _DECIMAL_MIN, _DECIMALS = Decimal("1e-18"), Decimal("1e-9"), Context(prec=38)
_NO_VALUE: Final = "__HIVE_DEFAULT_PARTITION__"  # readers take it for null
_NAME_SIZE_MAX: Final = 255  # of a folder
_PATH_SIZE_MAX: Final = 768  # a key in a bucket has 1,024 bytes


class ParquetTarget(Target):
    is_raw, takes_deletions = False, False
    batch_items = limits.ETL_PARQUET_ITEMS, limits.ETL_PARQUET_ITEMS
    batch_size_bytes = limits.ETL_PARQUET_FILE_SIZE_BYTES

    def __init__(self, setting: Setting) -> None:
        super().__init__(setting)
        tables = setting.task.get("OlapTables") or ()
        self._id_columns = {each["TableName"].lower(): each.get("DocumentIdColumn") for each in tables}
        self._destinations: list[Destination] = []

    @classmethod
    def checked(cls, task: dict[str, Any]) -> dict[str, Any]:
        task = typed(task, OlapTables=OBJECTS, RunFrequency=TEXT, CustomPartitionValue=TEXT)
        if task.get("Format") not in (None, "Parquet", 0):
            raise InvalidArgument(f"'Format' must be Parquet, got {str(task['Format'])[:40]}")
        for table in task.get("OlapTables") or ():
            if not typed(table, TableName=TEXT, DocumentIdColumn=TEXT).get("TableName"):
                raise InvalidArgument("each of 'OlapTables' must have a 'TableName'")
        if task.get("RunFrequency"):
            Schedule(task["RunFrequency"], "")
        return task | {"Format": "Parquet", "OlapTables": task.get("OlapTables") or []}

    @classmethod
    def admit(cls, task: Definition, string: Definition) -> None:
        require_extra("tables", "ETL to Parquet")

    @classmethod
    def paths(cls, task: Definition, string: Definition) -> list[str]:
        return [str(each.get("FolderPath") or "") for kind, each in _destinations(string).items() if kind == "Local"]

    @classmethod
    def address(cls, string: Definition) -> str:
        found = _destinations(string)
        bucket, folder = found.get("S3", {}), found.get("Local", {})
        shown = {
            "Local": folder.get("FolderPath"),
            "S3": f"s3://{bucket.get('BucketName')}/{bucket.get('RemoteFolderName') or ''}",
        }
        return " and ".join(str(shown.get(kind, kind)) for kind in found) or "no destination"

    @classmethod
    def shape(cls, string: Definition) -> dict[str, Any]:
        return {"Destination": cls.address(string)}

    @classmethod
    def is_encrypted(cls, string: Definition) -> bool:
        found = _destinations(string)
        return list(found) == ["S3"] and (not (url := found["S3"].get("CustomServerUrl")) or is_secure(str(url)))

    @classmethod
    def flavour(cls, task: Definition) -> str:
        return "olap"

    def open(self) -> None:
        self._destinations = destinations_of(self.setting.string, self.setting.folders)

    def load(self, entries: Sequence[Entry], failures_max: int) -> list[Failed]:
        self.open()
        tables, failed, allowed = dict(self.memory), list[Failed](), set[str]()
        partitions: dict[tuple[str, str], list[dict[str, Any]]] = {}
        for change, loads in jobs.checked(entries):
            try:
                rows = [(load.name, _folder_of(load), self._row(change, load)) for load in loads]
                for _, folder, _ in rows:
                    if folder not in allowed:
                        self._check_folder(folder)
                        allowed.add(folder)
                tables = _widened(tables, rows)
            except Refused as refusal:
                failed.append(Failed(change, LOAD, str(refusal)))
                if len(failed) == failures_max:
                    break
                continue
            for table, folder, row in rows:
                partitions.setdefault((table, folder), []).append(row)
        writer = hashlib.sha256(f"{self.setting.identity}/{self.setting.database.id}".encode()).hexdigest()[:16]
        for (table, folder), found in partitions.items():
            content = _file_of(tables[table], found)
            for destination in self._destinations:
                jobs.check()
                with destination.write(f"{folder}/{self.sequence:012}-{writer}.parquet") as file:
                    file.write(content)
        self.memory = tables
        return failed

    def preview(self, entry: Entry, options: Definition) -> dict[str, Any]:
        partitions: dict[str, list[tuple[str, str, dict[str, Any]]]] = {}
        for load in entry[1]:
            key = "/".join([load.name, *(f"{name}={value}" for name, value in load.options)])
            partitions.setdefault(key, []).append((load.name, _folder_of(load), self._row(entry[0], load)))
        items = []
        for key, rows in partitions.items():
            (table, types), *_ = _widened({}, rows).items()
            own = (self._id_column(table), TIME_COLUMN)
            columns = [
                {"Name": name, "Type": types[name], "Values": [_shown(row.get(name), types[name]) for *_, row in rows]}
                for name in (*sorted(types.keys() - own), *own)
            ]
            items.append({"Key": key, "Columns": columns})
        return {"ItemsByPartition": items}

    def rest_ms(self, now: datetime, idle_ms: float) -> float:
        if frequency := self.setting.task.get("RunFrequency"):
            return (Schedule(frequency, "").due(now, now, now).at - now).total_seconds() * 1_000
        return max(0, limits.ETL_PARQUET_PAUSE_MS - idle_ms)

    def _check_folder(self, folder: str) -> None:
        """A table may have the name of a link, or of the data directory. Raises: Refused."""
        try:
            for base in self.paths(self.setting.task, self.setting.string):
                self.setting.folders.allowed(f"{base.strip()}/{folder}")
        except InvalidArgument as error:
            raise Refused(str(error)) from None

    def _id_column(self, table: str) -> str:
        return self._id_columns.get(table.lower()) or ID_COLUMN

    def _row(self, change: Any, load: Load[Any]) -> dict[str, Any]:
        seconds = int(datetime.fromisoformat(change.last_modified).timestamp())
        row = load.fields | {self._id_column(load.name): change.id, TIME_COLUMN: seconds}
        return row | {METADATA: own_metadata(row[METADATA])} if METADATA in row else row


def destinations_of(string: Definition, folders: Folders) -> list[Destination]:
    """Of a connection string. Raises: InvalidArgument."""
    found = _destinations(string)
    for kind, settings in found.items():
        if kind not in ("Local", "S3") or settings.get("GetBackupConfigurationScript"):
            what = kind if kind not in ("Local", "S3") else "a destination that a script computes"
            raise InvalidArgument(f"ETL to {what} is not supported. Use 'LocalSettings' or 'S3Settings'.")
    if not found:
        raise InvalidArgument("the connection string must have 'LocalSettings' or 'S3Settings'")
    return [
        Bucket(each) if kind == "S3" else Folder(folders.allowed(str(each.get("FolderPath") or "")))
        for kind, each in found.items()
    ]


def _destinations(string: Definition) -> dict[str, Definition]:
    found = ((kind, string.get(f"{kind}Settings")) for kind in _KINDS)
    return {kind: settings for kind, settings in found if isinstance(settings, dict) and not settings.get("Disabled")}


def _folder_of(load: Load[Any]) -> str:
    """Below the destination, in the form that readers know from Hive. No name can lead out of it. Raises: Refused."""
    parts = [quote(load.name, safe="")]
    parts += [
        f"{quote(name, safe='')}={_NO_VALUE if not value else quote(value, safe='')}" for name, value in load.options
    ]
    if not parts[0].strip("."):
        raise Refused(f"a table cannot have the name '{load.name}'", TRANSFORMATION)
    if max(map(len, parts)) > _NAME_SIZE_MAX or len(folder := "/".join(parts)) > _PATH_SIZE_MAX:
        raise Refused("the name of the partition is too long for a folder", TRANSFORMATION)
    return folder


def _type_of(value: Any) -> str:
    if isinstance(value, bool):
        return BOOLEAN
    if isinstance(value, int) and -(2**63) <= value < 2**63:
        return "Int64"
    if isinstance(value, int | Decimal):
        return "Decimal" if not value or _DECIMAL_MIN <= Decimal(value).copy_abs() < 2**64 else "Double"
    return TIMESTAMP if isinstance(value, str) and _time_of(value) else STRING


def _time_of(text: str) -> datetime | None:
    """Without an offset it is in UTC."""
    try:
        time = datetime.fromisoformat(text) if _TIMESTAMP.fullmatch(text) else None
        return time and (time.astimezone(UTC) if time.tzinfo else time.replace(tzinfo=UTC))
    except (ValueError, OverflowError):
        return None


def _widened(tables: dict[str, Types], rows: Sequence[tuple[str, str, dict[str, Any]]]) -> dict[str, Types]:
    """The types of all tables once they have these rows. Changes nothing in place. Raises: Refused."""
    for table, _, row in rows:
        types = tables.get(table, {})
        for name, value in row.items():
            known = types.get(name)
            if value is None or known == STRING or (found := _type_of(value)) == known:
                continue
            if known is not None and not (known in _NUMBERS and found in _NUMBERS):
                raise Refused(
                    f"the column '{name[:60]}' of '{table}' has the type {known}, got {found}", TRANSFORMATION
                )
            if known is None or _NUMBERS.index(found) > _NUMBERS.index(known):
                types = types | {name: found}
                tables = tables | {table: types}
                if sum(map(len, tables.values())) > limits.ETL_COLUMNS_MAX or len(name) > _NAME_SIZE_MAX:
                    raise Refused(
                        f"a script can load at most ETL_COLUMNS_MAX ({limits.ETL_COLUMNS_MAX}) columns, with names of "
                        f"at most {_NAME_SIZE_MAX} characters"
                    )
    return tables


def _shown(value: Any, type: str) -> Any:
    """Objects and arrays are stored as JSON."""
    return encode(value).decode() if type == STRING and not isinstance(value, str | None) else value


def _file_of(types: Types, rows: list[dict[str, Any]]) -> memoryview:
    import pyarrow
    import pyarrow.parquet

    forms: dict[str, tuple[Any, Any]] = {
        STRING: (pyarrow.string(), lambda value: _shown(value, STRING)),
        BOOLEAN: (pyarrow.bool_(), bool),
        TIMESTAMP: (pyarrow.timestamp("us", "UTC"), _time_of),
        "Int64": (pyarrow.int64(), int),
        "Decimal": (pyarrow.decimal128(38, 18), lambda value: _DECIMALS.quantize(Decimal(value), _DECIMAL_STEP)),
        "Double": (pyarrow.float64(), lambda value: float(Decimal(value))),
    }
    columns = {}
    for name, type in types.items():
        form, convert = forms[type]
        columns[name] = pyarrow.array(
            [None if (each := row.get(name)) is None else convert(each) for row in rows], form
        )
    sink = pyarrow.BufferOutputStream()
    pyarrow.parquet.write_table(pyarrow.table(columns), sink, compression="snappy")
    return memoryview(sink.getvalue())
