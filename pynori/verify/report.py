"""The options of a verification, its findings about single documents, and the final report."""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum
from typing import Annotated, Literal, NamedTuple

import msgspec

from pynori import limits
from pynori.letters import to_lower


class Options(msgspec.Struct, rename="pascal", frozen=True, forbid_unknown_fields=True):
    """The body of the request."""

    repair: bool = False
    unknown: Literal["report", "ignore", "delete"] = "report"  # extra data of which the source has no trace
    ignore: tuple[str, ...] = ()  # columns and properties
    wait_seconds: Annotated[int, msgspec.Meta(ge=0, le=86_400)] = 60
    limit: Annotated[int, msgspec.Meta(ge=0, le=limits.ETL_VERIFY_LISTED_MAX)] = 100


class Kind(StrEnum):
    MISSING = "Missing"
    EXTRA = "Extra"
    DIFFERENT = "Different"
    FAILED = "Failed"  # the script or the target's types refuse the document
    UNVERIFIED = "Unverified"


class Finding(NamedTuple):
    """How the two sides differed in one document when they were compared."""

    kind: Kind
    detail: str  # names tables, columns and properties, but no values
    obstacle: str = ""  # why it must not be repaired
    is_unknown: bool = False  # nothing shows that the task has written it
    version: object = None  # is the same in two findings only if no change has come between them


IN_CONFLICT = Finding(Kind.UNVERIFIED, "not compared", "the document is in conflict")


def unverified(finding: Finding, reason: str) -> Finding:
    """Return the finding for a difference that cannot be confirmed."""
    return Finding(Kind.UNVERIFIED, f"seems {to_lower(finding.kind)}: {finding.detail}", reason)


def combined(findings: Sequence[Finding]) -> Finding:
    """Join the findings for the parts of a document."""
    kinds = {finding.kind for finding in findings}
    kind = kinds.pop() if len(kinds) == 1 else Kind.DIFFERENT
    return Finding(kind, "; ".join(finding.detail for finding in findings))


class Difference(msgspec.Struct, rename="pascal"):
    id: str
    kind: Kind
    part: str  # the name of the script, or the collection of a CDC sink
    detail: str
    is_repaired: bool
    reason: str | None  # why it is unverified, or was not repaired


class Report(msgspec.Struct, rename="pascal"):
    """The result of a verification. All counts are numbers of documents."""

    checked: int = 0
    in_flight: int = 0  # they changed during each comparison, while the task kept up
    repaired: int = 0
    counts: dict[Kind, int] = msgspec.field(default_factory=lambda: dict.fromkeys(Kind, 0))  # without the repaired
    differences: list[Difference] = []  # the first ones
    obstacles: list[str] = []  # why it is incomplete
    notes: list[str] = []  # what is not compared

    @property
    def outcome(self) -> str:
        if any(count for kind, count in self.counts.items() if kind is not Kind.UNVERIFIED):
            return "Different"
        return "Incomplete" if self.obstacles or self.counts[Kind.UNVERIFIED] else "Equal"
