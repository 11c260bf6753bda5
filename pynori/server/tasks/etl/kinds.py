"""The table of the kinds of ETL tasks. The code of a kind is imported when a database has a task of it."""

from __future__ import annotations

import importlib
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Protocol

from pynori import limits
from pynori.cluster.commands.task_statuses import FIRST_ID
from pynori.errors import InvalidArgument
from pynori.parts.fields import NAMED_NUMBERS, NUMBER, typed
from pynori.server.tasks.etl.pipeline import DISCARDS, FAILURES_MAX, GENERATIONS, RETRIES, Pipeline, Site

Definition = Mapping[str, Any]
LEVEL = 3  # of the cluster


class Code(Protocol):
    """The module of a kind. string: the connection string that the task names; empty if the record lacks it."""

    def checked(self, kind: EtlKind, given: dict[str, Any]) -> dict[str, Any]:
        """A definition as it is stored. Raises: InvalidArgument."""

    def names(self, task: Definition) -> list[str]:
        """Of its pipelines."""

    def pipelines(self, kind: EtlKind, site: Site, task: Definition, string: Definition) -> list[Pipeline]: ...

    def address(self, kind: EtlKind, string: Definition) -> str:
        """The other end, for people. It has no password."""

    def shape(self, kind: EtlKind, task: Definition, string: Definition) -> dict[str, Any]:
        """What clients read of a task, beside `Configuration` and the fields that all types have."""


@dataclass(frozen=True, slots=True)
class EtlKind:
    name: str  # the type of the ongoing task
    list_name: str  # the field of the record that holds the definitions
    string_type: str
    title: str
    module: str

    @property
    def code(self) -> Code:
        return importlib.import_module(self.module)

    def tasks(self, record: Definition) -> list[dict[str, Any]]:
        """Those with an id and a name. Earlier versions have stored disabled ones as a client gave them."""
        listed = (each for each in record.get(self.list_name) or () if isinstance(each, dict))
        return [each for each in listed if isinstance(each.get("TaskId"), int) and each["TaskId"] and each.get("Name")]

    def string(self, record: Definition, task: Definition) -> Definition:
        strings = record.get(f"{self.string_type}ConnectionStrings") or {}
        return strings.get(str(task.get("ConnectionStringName"))) or {}

    def checked(self, given: dict[str, Any]) -> dict[str, Any]:
        """Raises: InvalidArgument."""
        numbers = dict.fromkeys((FIRST_ID, RETRIES, DISCARDS, FAILURES_MAX), NUMBER)
        given = typed(given, **numbers, **{GENERATIONS: NAMED_NUMBERS})
        if given.get(FAILURES_MAX) is not None and not 1 <= given[FAILURES_MAX] <= limits.ETL_FAILURES_MAX:
            raise InvalidArgument(
                f"'{FAILURES_MAX}' must be between 1 and ETL_FAILURES_MAX ({limits.ETL_FAILURES_MAX}), "
                f"got {given[FAILURES_MAX]}"
            )
        return self.code.checked(self, given)

    def shape(self, record: Definition, task: Definition) -> dict[str, Any]:
        string = self.string(record, task)
        return {
            "ConnectionStringName": task.get("ConnectionStringName"),
            "Address": self.code.address(self, string),
            "Configuration": task,
            **self.code.shape(self, task, string),
        }


OUTGOING = "pynori.server.tasks.etl.outgoing"
KINDS: tuple[EtlKind, ...] = (
    EtlKind("RavenEtl", "RavenEtls", "Raven", "RavenDB ETL", OUTGOING),
    EtlKind("SqlEtl", "SqlEtls", "Sql", "SQL ETL", OUTGOING),
    EtlKind("OlapEtl", "OlapEtls", "Olap", "OLAP ETL", OUTGOING),
    EtlKind("QueueEtl", "QueueEtls", "Queue", "Queue ETL", OUTGOING),
)


CDC_SINK = EtlKind("CdcSink", "CdcSinks", "Sql", "CDC Sink", "pynori.server.tasks.etl.cdc_sinks")
KINDS += (CDC_SINK,)


def etl_tasks(record: Definition) -> list[tuple[EtlKind, dict[str, Any]]]:
    return [(kind, task) for kind in KINDS for task in kind.tasks(record)]
