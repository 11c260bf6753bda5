"""`Problem`: a condition that an operator has to know of. `/health` and the metrics are built from these.

Problems are polled, not raised and cleared: each part of a database and each service of the server has a method
`problems()` that returns what is wrong at present.
"""

from __future__ import annotations

from dataclasses import KW_ONLY, dataclass, replace
from datetime import datetime
from enum import StrEnum

from pynori.runtime.sharding.shard_names import describe_group

ALL_DATABASES = "*"  # as `Problem.database`: every tenant sees the problem


class Severity(StrEnum):
    HINT = "hint"  # leaves the node's status as it is
    ERROR = "error"  # the node is degraded
    CRITICAL = "critical"  # the node is unhealthy


@dataclass(frozen=True, slots=True)
class Problem:
    """One thing that does not work, or is worth a look."""

    key: str  # "kind" or "kind/subject", such as "index/Orders"; the same for as long as the problem lasts
    text: str  # the cause, without the name of the database
    advice: str = ""  # what to do, as sentences
    _: KW_ONLY
    severity: Severity = Severity.ERROR
    database: str | None = None  # None: it concerns the machine, and only operators see it
    since: datetime | None = None  # None: the server fills in when it first saw the problem

    @property
    def kind(self) -> str:
        return self.key.partition("/")[0]

    def of(self, database: str) -> Problem:
        return replace(self, database=database)

    def __str__(self) -> str:
        is_general = self.database is None or self.database == ALL_DATABASES
        where = "" if is_general else f"{describe_group(str(self.database), 'database')}: "
        return f"{where}{self.text.removesuffix('.')}. {self.advice}" if self.advice else where + self.text
