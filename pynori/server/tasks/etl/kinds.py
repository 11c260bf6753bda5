"""The kinds of ETL tasks: four that send documents to a target, and the CDC sink, which reads from PostgreSQL.

Every server imports this module. The methods import the code that does the work, so that a server without such a task
starts without it.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from pynori import limits
from pynori.cluster.commands.task_statuses import FIRST_ID
from pynori.cluster.model.task_definitions import TaskDefinition
from pynori.errors import InvalidArgument, PynoriError
from pynori.etl.binding import ACCEPTANCES
from pynori.etl.ownership import DROPPED, EVERY_NAME, MARK
from pynori.letters import to_lower
from pynori.parts.fields import NAMED_NUMBERS, NAMED_TEXTS, NUMBER, OBJECT, TEXT, typed
from pynori.server.tasks.etl.pipeline import (
    DISCARDS,
    FAILURES_MAX,
    GENERATIONS,
    OWNED,
    RETRIED_IDS,
    RETRIES,
    SINCE,
    Pipeline,
    Site,
)

if TYPE_CHECKING:
    from pynori.etl.targets.base import Target

Definition = Mapping[str, Any]  # a database record, a task or a connection string, as JSON


@dataclass(frozen=True)
class EtlKind(ABC):
    """What the server has to know about one type of task. A connection string is empty if the record lacks it."""

    name: str  # the type of the ongoing task, as clients spell it
    list_name: str  # the field of the database record that holds the definitions
    string_type: str  # the type of its connection strings
    title: str  # for messages

    def tasks(self, record: Definition) -> list[TaskDefinition]:
        """Return the tasks that have an id and a name. Stored tasks that are disabled may be malformed."""
        tasks = map(TaskDefinition, _objects_in(record.get(self.list_name)))
        return [task for task in tasks if task.id and task.name]

    def connection_string(self, record: Definition, task: Definition) -> Definition:
        """Return the connection string that a task names."""
        connection_strings = record.get(f"{self.string_type}ConnectionStrings") or {}
        return connection_strings.get(str(task.get("ConnectionStringName"))) or {}

    def validate(self, task: dict[str, Any]) -> dict[str, Any]:
        """Check a definition, and return it as it is stored. Raises: InvalidArgument."""
        field_types = dict.fromkeys((FIRST_ID, RETRIES, DISCARDS, ACCEPTANCES, FAILURES_MAX), NUMBER)
        field_types |= {MARK: TEXT, DROPPED: OBJECT}
        task = typed(
            task, **field_types, **{GENERATIONS: NAMED_NUMBERS, RETRIED_IDS: NAMED_TEXTS, OWNED: OBJECT, SINCE: TEXT}
        )
        failures_max = task.get(FAILURES_MAX)
        if failures_max is not None and not 1 <= failures_max <= limits.ETL_FAILURES_MAX:
            raise InvalidArgument(
                f"'{FAILURES_MAX}' must be between 1 and ETL_FAILURES_MAX ({limits.ETL_FAILURES_MAX}), "
                f"got {failures_max}"
            )
        return task

    def describe(self, record: Definition, task: Definition) -> dict[str, Any]:
        """Return what clients read about a task, beside the fields that all ongoing tasks have."""
        return {
            "ConnectionStringName": task.get("ConnectionStringName"),
            "Address": self.address(self.connection_string(record, task)),
            "Configuration": task,
        }

    @abstractmethod
    def address(self, connection_string: Definition) -> str:
        """Return the address of the other system for people to read, without a password."""

    @abstractmethod
    def is_same_system(self, first: Definition, second: Definition) -> bool:
        """Return whether two connection strings lead to the same target or source."""

    @abstractmethod
    def redefined_pipelines(self, earlier: Definition, task: Definition) -> list[str]:
        """Return the pipelines of both definitions whose results so far are not those of the new one."""

    @abstractmethod
    def written_names(self, task: Definition) -> list[str]:
        """Return the names under which `Owned` would list all that a task writes to."""

    @abstractmethod
    def pipeline_names(self, task: Definition) -> list[str]:
        """Return the names under which the progress of a task is stored."""

    @abstractmethod
    def pipelines(self, site: Site, task: Definition, connection_string: Definition) -> list[Pipeline]:
        """Create the pipelines of a task, without starting them."""


class OutgoingKind(EtlKind):
    """A task that sends documents to a target. Each of its scripts is a pipeline."""

    @property
    def target_class(self) -> type[Target]:
        from pynori.etl.targets.classes import TARGETS

        return TARGETS[self.string_type]

    def validate(self, task: dict[str, Any]) -> dict[str, Any]:
        from pynori.etl.definitions import checked_task

        # RavenDB's Node client cannot read a definition that has `EtlType`.
        task = {name: value for name, value in super().validate(task).items() if name != "EtlType"}
        return self.target_class.checked(checked_task(task, self.target_class.needs_script))

    def describe(self, record: Definition, task: Definition) -> dict[str, Any]:
        description = super().describe(record, task) | self.target_class.shape(self.connection_string(record, task))
        are_disabled = [bool(script.get("Disabled")) for script in _objects_in(task.get("Transforms"))]
        if any(are_disabled) and not task.get("Disabled"):
            description["TaskState"] = "Disabled" if all(are_disabled) else "PartiallyEnabled"
        return description

    def address(self, connection_string: Definition) -> str:
        return self.target_class.address(connection_string)

    def is_same_system(self, first: Definition, second: Definition) -> bool:
        return self.target_class.is_same_target(first, second)

    def redefined_pipelines(self, earlier: Definition, task: Definition) -> list[str]:
        before, after = _outputs_by_script(earlier), _outputs_by_script(task)
        return [name for name in after if name in before and before[name] != after[name]]

    def written_names(self, task: Definition) -> list[str]:
        from pynori.etl.definitions import Transform

        transforms = [Transform.of(script) for script in task["Transforms"]]
        if self.string_type == "Olap" and any(transform.computes_names() for transform in transforms):
            return [EVERY_NAME]
        names = (transform.loaded() or transform.collections or [EVERY_NAME] for transform in transforms)
        return [to_lower(name) for script_names in names for name in script_names]

    def pipeline_names(self, task: Definition) -> list[str]:
        return [str(script.get("Name")) for script in _objects_in(task.get("Transforms"))]

    def pipelines(self, site: Site, task: Definition, connection_string: Definition) -> list[Pipeline]:
        from pynori.server.tasks.etl.script_pipeline import ScriptPipeline

        try:
            task = self.validate(dict(task))
        except InvalidArgument:
            if not task.get("Disabled"):
                raise
            return []  # it came with a database record, and cannot be enabled until it is corrected
        return [
            ScriptPipeline(site, task, script, connection_string, self.target_class) for script in task["Transforms"]
        ]

    def compile_scripts(self, site: Site, task: Definition) -> None:
        """Compile the scripts of a task, to find their syntax errors. Blocks. Raises: JavaScriptError."""
        from pynori.etl.definitions import Transform

        flavour = self.target_class.flavour(task)
        for script in task["Transforms"]:
            site.database.scripts.define(Transform.of(script).program(flavour, site.database.id))

    def test_script(
        self, site: Site, task: Definition, connection_string: Definition, options: Definition
    ) -> dict[str, Any]:
        """Return what the only script of a task makes of the document that `options` name. Blocks."""
        from pynori.server.tasks.etl.preview import preview_script

        return preview_script(self.string_type, site, task, connection_string, options)


class CdcSinkKind(EtlKind):
    """A task that turns the rows of PostgreSQL tables into documents. It has one pipeline, which has no name."""

    def validate(self, task: dict[str, Any]) -> dict[str, Any]:
        from pynori.server.tasks.etl.cdc_sinks import validate_sink

        return validate_sink(super().validate(task))

    def describe(self, record: Definition, task: Definition) -> dict[str, Any]:
        return super().describe(record, task) | {"FactoryName": self.connection_string(record, task).get("FactoryName")}

    def address(self, connection_string: Definition) -> str:
        from pynori.sql.addresses import parse_address

        text = str(connection_string.get("ConnectionString"))
        with suppress(PynoriError):
            return str(parse_address(text, connection_string.get("FactoryName")))
        return ""

    def is_same_system(self, first: Definition, second: Definition) -> bool:
        from pynori.etl.targets.sql import SqlTarget

        return SqlTarget.is_same_target(first, second)

    def redefined_pipelines(self, earlier: Definition, task: Definition) -> list[str]:
        """Only scripts count. A collection whose mapping has changed is loaded again in any case."""
        from pynori.cdc.definition import scripts_by_path

        before, after = scripts_by_path(earlier), scripts_by_path(task)
        return [""] if any(before[path] != after[path] for path in before.keys() & after.keys()) else []

    def written_names(self, task: Definition) -> list[str]:
        """A sink marks each of its documents instead."""
        return []

    def pipeline_names(self, task: Definition) -> list[str]:
        return [""]

    def pipelines(self, site: Site, task: Definition, connection_string: Definition) -> list[Pipeline]:
        from pynori.server.tasks.etl.cdc_sinks import CdcSink

        return [CdcSink(site, task, connection_string)]


RAVEN_ETL: Final = OutgoingKind("RavenEtl", "RavenEtls", "Raven", "RavenDB ETL")
OUTGOING_KINDS: Final = (
    RAVEN_ETL,
    OutgoingKind("SqlEtl", "SqlEtls", "Sql", "SQL ETL"),
    OutgoingKind("OlapEtl", "OlapEtls", "Olap", "OLAP ETL"),
    OutgoingKind("QueueEtl", "QueueEtls", "Queue", "Queue ETL"),
)
CDC_SINK: Final = CdcSinkKind("CdcSink", "CdcSinks", "Sql", "CDC Sink")
KINDS: Final[tuple[EtlKind, ...]] = (*OUTGOING_KINDS, CDC_SINK)


def etl_tasks(record: Definition) -> list[tuple[EtlKind, TaskDefinition]]:
    """Return all ETL tasks and CDC sinks of a database record, each with its kind."""
    return [(kind, task) for kind in KINDS for task in kind.tasks(record)]


def _outputs_by_script(task: Definition) -> dict[str, object]:
    """Return for each script of a valid task all that decides what it writes for a document, and where."""
    from pynori.etl.definitions import Transform

    tables = [*_objects_in(task.get("SqlTables")), *_objects_in(task.get("OlapTables"))]
    outputs: dict[str, object] = {}
    for transform in map(Transform.of, task["Transforms"]):
        loaded = set(map(to_lower, transform.loaded()))
        id_columns = {
            (to_lower(table["TableName"]), table["DocumentIdColumn"], bool(table.get("InsertOnlyMode")))
            for table in tables
            if table.get("DocumentIdColumn") and to_lower(table["TableName"]) in loaded
        }
        collections = set(map(to_lower, transform.collections))
        partition = task.get("CustomPartitionValue") or ""
        outputs[transform.name] = transform.source.strip(), transform.id_postfix, collections, id_columns, partition
    return outputs


def _objects_in(value: object) -> list[dict[str, Any]]:
    """Return the objects of a JSON array that has not been validated."""
    return [item for item in value if isinstance(item, dict)] if isinstance(value, list | tuple) else []


def etl_task_named(record: Definition, name: str) -> tuple[EtlKind, TaskDefinition]:
    """Return the ETL task or CDC sink with a case-insensitive name, and its kind. Raises: InvalidArgument."""
    for kind, task in etl_tasks(record):
        if to_lower(task.name) == to_lower(name):
            return kind, task
    raise InvalidArgument(f"database '{record['DatabaseName']}' has no ETL task '{name[:60]}'")
