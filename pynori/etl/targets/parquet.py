"""The ETL target that writes Parquet files to a folder or an S3 bucket.

Each batch adds one file to each partition for which it has rows. A file's name contains the number of changes that the
script had stored before the batch, so a batch that is repeated replaces its own files. The types of each table's
columns are kept in `Target.memory`, which is stored with the position.

There are two versions of the format, which `pynori/etl/FORMAT.md` describes. In version 2, all files of a table have
the same columns, each row says which batch wrote it (VERSION_COLUMN), and the folder DELETED_FOLDER lists the documents
that have no rows in the table.
"""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime
from typing import Any, Final
from urllib.parse import quote

from pynori_core.documents import now_ticks

from pynori import limits
from pynori.backup.destinations import Bucket, Destination, Folder
from pynori.backup.destinations_base import UNFINISHED_SUFFIX
from pynori.backup.schedule import Schedule
from pynori.documents.stream.readers import Departure
from pynori.errors import Conflict, InvalidArgument, StorageFailed
from pynori.etl.binding import Sighting
from pynori.etl.definitions import Definition
from pynori.etl.folders import Folders
from pynori.etl.ownership import Owned, other_data, unclaimed
from pynori.etl.script import LOAD, TRANSFORMATION, Entry, Failed, Load
from pynori.etl.targets import parquet_columns
from pynori.etl.targets.base import METADATA, Refused, Setting, Target, own_metadata
from pynori.etl.targets.parquet_columns import INTEGER, STRING, TYPES, Row, Types
from pynori.etl.targets.parquet_folders import claim_partition
from pynori.etl.targets.parquet_reservations import Reservation
from pynori.letters import to_lower
from pynori.parts.fields import NUMBER, OBJECT, OBJECTS, TEXT, typed
from pynori.runtime.net.address import is_secure
from pynori.runtime.scheduling import jobs
from pynori.runtime.system.extras import require_extra
from pynori.runtime.time.timestamps import parse_timestamp

FORMAT: Final = "FormatVersion"  # a field of a definition; without it the version is 1
NEWEST_FORMAT: Final = 2
ID_COLUMN, TIME_COLUMN, VERSION_COLUMN = "_id", "_lastModifiedTime", "_etlVersion"
DELETED_FOLDER: Final = "_deleted"
Partitions = dict[tuple[str, str], list[Row]]  # by table and folder
_KINDS: Final = ("Local", "S3", "Azure", "Glacier", "GoogleCloud", "Ftp")
_ENDINGS: Final = {1: ".parquet", 2: "-v2.parquet"}  # of the names of files
_TICKS_1970: Final = 621_355_968_000_000_000
_NO_VALUE: Final = "__HIVE_DEFAULT_PARTITION__"  # readers take it for null
_NAME_SIZE_MAX: Final = 255  # of a folder
_PATH_SIZE_MAX: Final = 768  # a key in a bucket has 1,024 bytes


class _TablesFolder(Folder):
    """A folder that keeps each file out of its table's subfolder until the file is complete.

    Readers take every file in a table's folder for Parquet, and would fail on an unfinished one.
    """

    writer = ""  # tells shards apart, which may add columns to the same file at once

    def _unfinished_name(self, name: str) -> str:
        return f".{hashlib.sha256((name + self.writer).encode()).hexdigest()[:32]}{UNFINISHED_SUFFIX}"


class ParquetTarget(Target):
    """Writes the objects that a script loads as rows of Parquet tables."""

    is_raw = False
    replaces_data = True  # for readers, who take the latest rows of each id
    batch_items = limits.ETL_PARQUET_ITEMS, limits.ETL_PARQUET_ITEMS
    batch_size_bytes = limits.ETL_PARQUET_FILE_SIZE_BYTES

    def __init__(self, setting: Setting) -> None:
        super().__init__(setting)
        tables = setting.task.get("OlapTables") or ()
        self._id_columns = {to_lower(table["TableName"]): table.get("DocumentIdColumn") for table in tables}
        self._declared = {to_lower(table["TableName"]): table.get("Columns") or {} for table in tables}
        self._format: int = setting.task.get(FORMAT) or 1
        self.takes_deletions = self._format > 1
        self._destinations: list[Destination] = []
        self._released_tables: set[str] = set()  # those with a file, whose reservations this object has removed

    @classmethod
    def checked(cls, task: dict[str, Any]) -> dict[str, Any]:
        task = typed(task, OlapTables=OBJECTS, RunFrequency=TEXT, CustomPartitionValue=TEXT, **{FORMAT: NUMBER})
        if task.get(FORMAT) not in (None, *_ENDINGS):
            raise InvalidArgument(f"'{FORMAT}' must be 1 or 2, got {task[FORMAT]}")
        if task.get("Format") not in (None, "Parquet", 0):
            raise InvalidArgument(f"'Format' must be Parquet, got {str(task['Format'])[:40]}")
        for table in task.get("OlapTables") or ():
            if not typed(table, TableName=TEXT, DocumentIdColumn=TEXT, Columns=OBJECT).get("TableName"):
                raise InvalidArgument("each of 'OlapTables' must have a 'TableName'")
            _check_columns(table)
        if task.get("RunFrequency"):
            Schedule(task["RunFrequency"], "")
        return task | {"Format": "Parquet", "OlapTables": task.get("OlapTables") or []}

    @classmethod
    def admit(cls, task: Definition, string: Definition) -> None:
        require_extra("tables", "ETL to Parquet")

    @classmethod
    def paths(cls, task: Definition, string: Definition) -> list[str]:
        return [
            str(settings.get("FolderPath") or "") for kind, settings in _destinations(string).items() if kind == "Local"
        ]

    @classmethod
    def address(cls, string: Definition) -> str:
        destinations = _destinations(string)
        bucket, folder = destinations.get("S3", {}), destinations.get("Local", {})
        shown = {
            "Local": folder.get("FolderPath"),
            "S3": f"s3://{bucket.get('BucketName')}/{bucket.get('RemoteFolderName') or ''}",
        }
        return " and ".join(str(shown.get(kind, kind)) for kind in destinations) or "no destination"

    @classmethod
    def shape(cls, string: Definition) -> dict[str, Any]:
        return {"Destination": cls.address(string)}

    @classmethod
    def is_encrypted(cls, string: Definition) -> bool:
        destinations = _destinations(string)
        if list(destinations) != ["S3"]:
            return False
        url = destinations["S3"].get("CustomServerUrl")
        return not url or is_secure(str(url))

    @classmethod
    def flavour(cls, task: Definition) -> str:
        return "olap"

    def open(self) -> None:
        self._destinations = [
            self._tables_folder(destination) if self._format > 1 and isinstance(destination, Folder) else destination
            for destination in destinations_of(self.setting.string, self.setting.folders)
        ]

    def _tables_folder(self, folder: Folder) -> Folder:
        tables_folder = _TablesFolder(folder.path)
        if self._is_shard:
            tables_folder.writer = self.setting.database.name
        return tables_folder

    @property
    def _is_shard(self) -> bool:
        return self.setting.database.neighbours is not None

    def claims(self, entries: Sequence[Entry]) -> Owned:
        """Claim each table when it gets its first row. Until then, no table of the script may have files."""
        filled = dict.fromkeys(load.name for _, loads in entries for load in loads)
        tables = unclaimed(self.setting.read_owned(), [*self.setting.transform.loaded(), *filled])
        if not tables:
            return {}
        self.open()
        claimed = [table for table in tables if table in filled]
        try:
            for table in tables:
                for reservation in self._reservations_of(table) if table in claimed else ():
                    reservation.take()
                for destination, name in self._files_of(table, ending=".parquet"):
                    raise other_data(str(destination), f"files of the table '{table}'", name)
        except Conflict:
            self._release(claimed)
            raise
        return dict.fromkeys(map(to_lower, claimed), ())

    def _reservations_of(self, table: str) -> list[Reservation]:
        task = f"{self.setting.database_id}/{self.setting.task['Name']}"
        return [Reservation(folder, table, task) for folder in self._destinations if isinstance(folder, Folder)]

    def _release(self, tables: Iterable[str]) -> None:
        for table in tables:
            for reservation in self._reservations_of(table):
                reservation.release()

    def inspect(self) -> dict[str, Sighting]:
        """Look for a file of each table. Files of version 1 do not depend on each other, and may be taken away."""
        if self._format == 1 or self.setting.read_owned() is None:
            return {}
        self.open()
        address = self.address(self.setting.string)
        return {
            table: Sighting(f"the table '{table}' in {address}", is_empty=self._lacks_files(table))
            for table in self.memory.get("Tables", ())
        }

    def filled_parts(self, entry: Entry) -> Iterable[str]:
        _, loads = entry
        return {load.name for load in loads}

    def _lacks_files(self, table: str) -> bool:
        """Return whether some destination shows that it has no file of a table."""
        return any(not _may_have_files(destination, _escaped(table)) for destination in self._destinations)

    def load(self, entries: Sequence[Entry], failures_max: int) -> list[Failed]:
        """Build the rows of all entries and group them by partition, and then write one file for each partition."""
        self.open()
        stored_types = self._known_types(entries)
        types_by_table = self._with_declared(stored_types)
        version = self._next_version() if self._format > 1 else 0
        failed: list[Failed] = []
        accepted: list[Entry] = []
        checked_folders: set[str] = set()
        partitions: Partitions = defaultdict(list)
        for change, loads in jobs.checked(entries):
            try:
                rows = [
                    (
                        load.name,
                        self._folder_of(load),
                        self._row(change, self._without_partitions(load, types_by_table), version),
                    )
                    for load in loads
                ]
                types_with_rows = types_by_table  # The new columns count only if all rows of the document are accepted.
                for table, folder, row in rows:
                    if folder not in checked_folders:
                        self._check_folder(folder)
                        checked_folders.add(folder)
                    types_with_rows = self._with_row(types_with_rows, table, row)
            except Refused as refusal:
                failed.append(Failed(change, LOAD, str(refusal)))
                if len(failed) == failures_max:
                    break
                continue
            types_by_table = types_with_rows
            accepted.append((change, loads))
            for table, folder, row in rows:
                partitions[table, folder].append(row)
        if self._format > 1:
            self._extend_files(stored_types, types_by_table)
        for (table, folder), partition in partitions.items():
            self._write(folder, types_by_table[table], partition)
        written_tables = {table for table, _ in partitions}
        self._release(written_tables - self._released_tables)  # An earlier run may have reserved them.
        self._released_tables |= written_tables
        if self._format > 1:
            self._write_deletions(accepted, types_by_table, version)
        self.memory = types_by_table if self._format == 1 else {"Tables": types_by_table, "Version": version}
        return failed

    def preview(self, entry: Entry, options: Definition) -> dict[str, Any]:
        change, loads = entry
        partitions: Partitions = defaultdict(list)
        for load in loads:
            self._folder_of(load)
            key = "/".join([load.name, *(f"{name}={value}" for name, value in load.options)])
            partitions[load.name, key].append(self._row(change, load, 0))
        items = []
        for (table, key), rows in partitions.items():
            tables: dict[str, Types] = {}
            for row in rows:
                tables = self._with_row(tables, table, row)
            task_columns = (self._id_column(table), TIME_COLUMN)
            names = (*sorted(tables[table].keys() - {*task_columns, VERSION_COLUMN}), *task_columns)
            items.append({"Key": key, "Columns": [_shown_column(name, tables[table][name], rows) for name in names]})
        if isinstance(change, Departure):
            for table in self.setting.transform.loaded():
                column = {"Name": self._id_column(table), "Type": STRING, "Values": [change.id]}
                items.append({"Key": f"{DELETED_FOLDER}/{table}", "Columns": [column]})
        return {"ItemsByPartition": items}

    def rest_ms(self, now: datetime, idle_ms: float) -> float:
        if frequency := self.setting.task.get("RunFrequency"):
            return (Schedule(frequency, "").due(now, now, now).at - now).total_seconds() * 1_000
        return max(0, limits.ETL_PARQUET_PAUSE_MS - idle_ms)

    def _check_folder(self, folder: str) -> None:
        """Raise Refused if a table's folder is not an allowed path.

        The script chooses the table's name, which could be that of a symbolic link or of the data directory.
        """
        try:
            for base in self.paths(self.setting.task, self.setting.string):
                self.setting.folders.allowed(f"{base.strip()}/{folder}")
        except InvalidArgument as error:
            raise Refused(str(error)) from None

    def _id_column(self, table: str) -> str:
        return self._id_columns.get(to_lower(table)) or ID_COLUMN

    def _row(self, change: Any, load: Load[Any], version: int) -> Row:
        """Return a loaded object as a row, with the columns that the task fills: id, timestamp and version."""
        seconds = int(parse_timestamp(change.last_modified).timestamp())
        row = load.fields | {self._id_column(load.name): change.id, TIME_COLUMN: seconds}
        if self._format > 1:
            row[VERSION_COLUMN] = version
        return row | {METADATA: own_metadata(row[METADATA])} if METADATA in row else row

    def _folder_of(self, load: Load[Any]) -> str:
        """Return the folder of a loaded object in Hive's form, `table/name=value/...`. Raises: Refused.

        Names and values are escaped, so that none can lead out of the destination.
        """
        if not load.name.strip(".") or (self._format > 1 and load.name == DELETED_FOLDER):
            raise Refused(f"a table cannot have the name '{load.name}'", TRANSFORMATION)
        parts = [_escaped(load.name)]
        parts += [f"{_escaped(name)}={_escaped(value) if value else _NO_VALUE}" for name, value in load.options]
        folder = "/".join(parts)
        if max(map(len, parts)) > _NAME_SIZE_MAX or len(folder) > _PATH_SIZE_MAX:
            raise Refused("the name of the partition is too long for a folder", TRANSFORMATION)
        return folder

    def _with_row(self, tables: dict[str, Types], table: str, row: Row) -> dict[str, Types]:
        """Return the column types of all tables after a row is added to one of them. Raises: Refused."""
        if self._format > 1 and table not in tables:
            task_columns = {self._id_column(table): STRING, TIME_COLUMN: INTEGER, VERSION_COLUMN: INTEGER}
            tables = tables | {table: task_columns | self._declared.get(to_lower(table), {})}
        declared = self._declared.get(to_lower(table), {})
        grown = parquet_columns.with_row(tables, table, row, widens=self._format == 1, declared=declared)
        if self._format > 1 and self._is_shard and (added := grown[table].keys() - tables[table].keys()):
            reason = f"the column '{min(added)[:60]}' of '{table}' must be declared, because the database is sharded"
            raise Refused(reason, TRANSFORMATION)
        return grown

    def _write(self, folder: str, types: Types, rows: list[Row]) -> None:
        writer = hashlib.sha256(f"{self.setting.identity}/{self.setting.database.id}".encode()).hexdigest()[:16]
        content = parquet_columns.file_of(types, rows)
        for destination in self._destinations:
            jobs.check()
            path = claim_partition(destination, folder) if isinstance(destination, Folder) else folder
            with destination.write(f"{path}/{self.sequence:012}-{writer}{_ENDINGS[self._format]}") as file:
                file.write(content)

    # ---- version 2

    def _next_version(self) -> int:
        """Return the value of VERSION_COLUMN for a new batch: microseconds since 1970, and above the last one."""
        last: int = self.memory.get("Version", 0)
        return max((now_ticks() - _TICKS_1970) // 10, last + 1)

    def _without_partitions(self, load: Load[Any], tables: dict[str, Types]) -> Load[Any]:
        """Leave out the fields that repeat a partition, since pandas refuses a column that a folder also gives."""
        if self._format == 1 or not load.options:
            return load
        columns = tables.get(load.name) or self._declared.get(to_lower(load.name), {})
        repeated = {
            name
            for name, value in load.options
            if name in load.fields and name not in columns and _is_partition_value(load.fields[name], value)
        }
        fields = {name: value for name, value in load.fields.items() if name not in repeated}
        return Load(load.name, fields, load.options)

    def _known_types(self, entries: Sequence[Entry]) -> dict[str, Types]:
        """Return the types that the files have. After a reset they are read from the files themselves."""
        if self._format == 1:
            return self.memory
        tables = dict(self.memory.get("Tables", {}))
        names = {load.name for _, loads in entries for load in loads}.union(self.setting.transform.loaded())
        for table in names:
            if table not in tables and (stored := next(self._files_of(table), None)):
                destination, name = stored
                with destination.read(name) as file:
                    tables[table] = parquet_columns.types_in(file)
        return tables

    def _with_declared(self, tables: dict[str, Types]) -> dict[str, Types]:
        """Return the types with the declared columns. Raises: InvalidArgument when the files have another type."""
        if self._format == 1:
            return tables
        for table, types in tables.items():
            for name, type in self._declared.get(to_lower(table), {}).items():
                if types.get(name, type) != type:
                    raise InvalidArgument(
                        f"the column '{name}' of '{table}' is declared as {type}, but its files have {types[name]}. "
                        "Move the files away, and reset the task."
                    )
        return {table: types | self._declared.get(to_lower(table), {}) for table, types in tables.items()}

    def _extend_files(self, earlier: dict[str, Types], tables: dict[str, Types]) -> None:
        """Rewrite the existing files of each table that has gained columns, with nulls in those columns.

        Readers such as pandas assume that all files have the columns of the first.
        """
        for table, types in earlier.items():
            if types.keys() == tables[table].keys():
                continue
            for destination, name in self._files_of(table):
                jobs.check()
                with destination.read(name) as file:
                    content = parquet_columns.extended(file, tables[table])
                if content is not None:
                    with destination.write(name) as file:
                        file.write(content)

    def _files_of(self, table: str, ending: str = _ENDINGS[2]) -> Iterator[tuple[Destination, str]]:
        """Yield a table's files, by default those of version 2. A bucket that the task may not list yields none."""
        try:
            self._check_folder(self._folder_of(Load(table, {}, ())))
        except Refused:
            return  # no document gets there
        for destination in self._destinations:
            names: Iterable[str] = ()
            with _unless_denied():
                names = destination.files(_escaped(table), depth=_PATH_SIZE_MAX)
            yield from ((destination, name) for name in names if name.endswith(ending))

    def _write_deletions(self, entries: Sequence[Entry], tables: dict[str, Types], version: int) -> None:
        """Record the documents that have no rows in a table, whether they were deleted or the script loads none."""
        transform = self.setting.transform
        table_names = tables if transform.computes_names() else transform.loaded()
        for table in table_names:
            if table not in tables:
                continue
            loaded = {change.id for change, loads in entries if any(load.name == table for load in loads)}
            ids = dict.fromkeys(change.id for change, _ in entries if change.id not in loaded)
            if not ids:
                continue
            folder = f"{DELETED_FOLDER}/{_escaped(table)}"
            id_column = self._id_column(table)
            try:
                self._check_folder(folder)
            except Refused as refusal:
                raise InvalidArgument(str(refusal)) from None
            rows = [{id_column: id, VERSION_COLUMN: version} for id in ids]
            self._write(folder, {id_column: STRING, VERSION_COLUMN: INTEGER}, rows)


def choose_format(task: Definition, earlier: Definition | None, default: int) -> int:
    """Return the format of a new task, or of one that replaces `earlier`. Raises: InvalidArgument."""
    version: int = (task.get(FORMAT) or default) if earlier is None else (earlier.get(FORMAT) or 1)
    if task.get(FORMAT) not in (None, version):
        raise InvalidArgument(f"the '{FORMAT}' of a task cannot change. Create another task with another folder.")
    if version == 1 and any(table.get("Columns") for table in task["OlapTables"]):
        raise InvalidArgument(f"declared columns need a task whose '{FORMAT}' is 2, and nodes that know it")
    return version


def destinations_of(string: Definition, folders: Folders) -> list[Destination]:
    """Return the folder and the bucket that a connection string names. Raises: InvalidArgument."""
    destinations = _destinations(string)
    for kind, settings in destinations.items():
        if kind not in ("Local", "S3") or settings.get("GetBackupConfigurationScript"):
            what = kind if kind not in ("Local", "S3") else "a destination that a script computes"
            raise InvalidArgument(f"ETL to {what} is not supported. Use 'LocalSettings' or 'S3Settings'.")
    if not destinations:
        raise InvalidArgument("the connection string must have 'LocalSettings' or 'S3Settings'")
    return [
        Bucket(settings) if kind == "S3" else Folder(folders.allowed(str(settings.get("FolderPath") or "")))
        for kind, settings in destinations.items()
    ]


def _destinations(string: Definition) -> dict[str, Definition]:
    """Return the settings of each enabled destination in a connection string, by its kind."""
    settings_by_kind = ((kind, string.get(f"{kind}Settings")) for kind in _KINDS)
    return {
        kind: settings
        for kind, settings in settings_by_kind
        if isinstance(settings, dict) and not settings.get("Disabled")
    }


@contextmanager
def _unless_denied() -> Iterator[None]:
    """End the block without an error if the task may not list a bucket."""
    try:
        yield
    except StorageFailed as error:
        if "AccessDenied" not in str(error):
            raise


def _may_have_files(destination: Destination, folder: str) -> bool:
    """Return whether a Parquet file is in or below a folder, or the task may not look. Stops at the first one."""
    with _unless_denied():
        entries = destination.list(folder)
        subfolders = (f"{folder}/{entry.name}" for entry in entries if entry.is_folder)
        has_file = any(entry.name.endswith(".parquet") and not entry.is_folder for entry in entries)
        return has_file or any(_may_have_files(destination, subfolder) for subfolder in subfolders)
    return True


def _check_columns(table: Definition) -> None:
    """Validate the columns that an item of `OlapTables` declares. Raises: InvalidArgument."""
    columns = table.get("Columns") or {}
    if len(columns) > limits.ETL_COLUMNS_MAX:
        raise InvalidArgument(f"a table can have at most ETL_COLUMNS_MAX ({limits.ETL_COLUMNS_MAX}) columns")
    for name, type in columns.items():
        if type not in TYPES:
            raise InvalidArgument(f"the type of a column must be one of {', '.join(TYPES)}, got '{str(type)[:40]}'")
        if name in (table.get("DocumentIdColumn") or ID_COLUMN, TIME_COLUMN, VERSION_COLUMN):
            raise InvalidArgument(f"the column '{name[:60]}' is filled by the task, and cannot be declared")


def _is_partition_value(field: Any, value: str | None) -> bool:
    return (parquet_columns.shown(field, STRING) or "") == (value or "")


def _escaped(name: str) -> str:
    return quote(name, safe="")


def _shown_column(name: str, type: str, rows: list[Row]) -> dict[str, Any]:
    return {"Name": name, "Type": type, "Values": [parquet_columns.shown(row.get(name), type) for row in rows]}
