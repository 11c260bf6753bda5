"""Runs a verification, and separates real differences from changes that the task has merely not delivered yet.

A scan compares source and target page by page, and holds no snapshot between pages. Both are in use meanwhile, so a
document that differs is only a *suspect*. It is compared again before and after the task has caught up with the source.
The difference is confirmed if it persists and the document has not changed in between. A document that changes in every
round is counted as *in flight*.

Memory use is bounded: one page, a limited list of suspects, and the differences that the report will list.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing
from typing import Final, NamedTuple, Protocol

from pynori import limits
from pynori.errors import InvalidArgument, Unavailable
from pynori.letters import to_lower
from pynori.runtime.scheduling import jobs, threads
from pynori.runtime.time.clock import Clock
from pynori.text.filters import lower
from pynori.verify.report import Difference, Finding, Kind, Options, Report, unverified

Findings = dict[str, Finding]  # by id

SUSPECTS_MAX: Final = 16_384  # how many suspects share one wait for the task
ROUNDS: Final = 3  # how often a document that keeps changing is compared
RETRY_WAIT_MS: Final = 5_000  # how long to wait for documents that the task retries by itself
PASSES_MAX: Final = 3  # how often everything is compared while repairs may cascade
MAY_HAVE_CASCADED: Final = "the last repairs may have cascaded to other rows, so verify again"
_POLL_MS: Final = 50


class Page(NamedTuple):
    """The result of one step of a scan: how many items it has checked, and the ids that seem to differ."""

    checked: int
    suspects: Sequence[str]
    settled: Mapping[str, Finding] = {}  # these need no confirmation


class WatchedTask(Protocol):
    """The task whose work is verified. The methods block."""

    def why_stopped(self) -> str:
        """Return why waiting for the task is useless, as in "the task is disabled"; "": it may go on."""

    def failures(self) -> dict[str, str]:
        """Return the reason for each document that the task lists as failed, by id."""

    def waiting_ids(self) -> list[str]:
        """Return the failed documents that the task tries again by itself, such as children without a parent."""


class Comparison(ABC):
    """The two sides of one script, or of one collection of a CDC sink. Its methods block, and raise PynoriError."""

    def __init__(self, name: str, task: WatchedTask) -> None:
        self.name = name
        self.task = task
        self.has_skipped = False  # the scan has left out documents, because they changed while it ran

    @abstractmethod
    def scan(self) -> Iterator[Page]:
        """Compare everything once."""

    @abstractmethod
    def compare(self, ids: Sequence[str]) -> Findings:
        """Return findings for those of the ids that differ now, with their versions."""

    @abstractmethod
    def barrier(self) -> Callable[[], bool]:
        """Return a function that tells whether the task has dealt with all that the source has committed until now."""

    @abstractmethod
    def repair(self, findings: Findings) -> dict[str, str]:
        """Have the task write these documents again. Return the target's refusals by id. Raises: Unavailable."""

    def field_names(self) -> set[str] | None:
        """Return the lower-case names of all columns or properties that it can compare, or None if any name may be."""
        return None

    def can_repairs_cascade(self) -> bool:
        """Return whether the repair of one document can delete or change the data of another."""
        return False

    @abstractmethod
    def notes(self) -> list[str]:
        """Return sentences about what was not compared."""

    @abstractmethod
    def close(self) -> None: ...


class Verification:
    """Runs the comparisons of one task, one after the other, in the step of a job."""

    def __init__(self, options: Options, clock: Clock, on_progress: Callable[[int], None]) -> None:
        self.report = Report()
        self.has_repeated = False  # because repairs may have cascaded
        self._options = options
        self._clock = clock
        self._on_progress = on_progress
        self._has_waited_in_vain = False  # later pages do not wait again
        self._may_have_cascaded = False  # a repair of this pass may have spoilt documents that were compared before it

    def run(self, make_comparisons: Callable[[], Iterator[Comparison]]) -> None:
        """Run all comparisons and fill in the report. Raises: PynoriError.

        If a repair may have cascaded to other rows, everything is compared again, in at most PASSES_MAX passes.
        """
        if self._options.ignore:
            self._check_ignored_names(make_comparisons())
        for _ in range(PASSES_MAX):
            repairs = [difference for difference in self.report.differences if difference.is_repaired]
            self.report = Report(repaired=self.report.repaired, differences=repairs)
            self._may_have_cascaded = False
            for comparison in make_comparisons():
                with closing(comparison):
                    self._run_comparison(comparison)
            if not self._may_have_cascaded:
                return
            self.has_repeated = True
        self.report.obstacles.append(MAY_HAVE_CASCADED)

    def _check_ignored_names(self, comparisons: Iterator[Comparison]) -> None:
        """Raise InvalidArgument for an ignored name that no comparison has. It is probably misspelt."""
        known: set[str] = set()
        for comparison in comparisons:
            with closing(comparison):
                names = comparison.field_names()
            if names is None:
                return
            known |= names
        for name in self._options.ignore:
            if to_lower(name) not in known:
                raise InvalidArgument(f"cannot ignore '{name[:60]}', since the task has no such column or property")

    def _run_comparison(self, comparison: Comparison) -> None:
        """Scan both sides, and settle the suspects whenever SUSPECTS_MAX have gathered and at the end."""
        self._has_waited_in_vain = False
        suspects: list[str] = []
        for page in comparison.scan():
            jobs.check()
            self.report.checked += page.checked
            self._on_progress(self.report.checked)
            self._record(comparison, page.settled)
            suspects += page.suspects
            if len(suspects) >= SUSPECTS_MAX:
                self._settle(comparison, suspects)
                suspects = []
        self._settle(comparison, suspects)
        if comparison.has_skipped:
            self._catch_up(comparison)
        self.report.notes += [note for note in comparison.notes() if note not in self.report.notes]

    def _settle(self, comparison: Comparison, suspects: Sequence[str]) -> None:
        """Confirm the suspects, repair them if that was asked for, and record what remains."""
        findings, in_flight = self._confirm(comparison, list(dict.fromkeys(suspects)))
        self.report.in_flight += len(in_flight)
        repairable = {id: finding for id, finding in findings.items() if not self._why_unrepairable(finding)}
        if not self._options.repair or not repairable:
            self._record(comparison, findings)
            return
        try:
            reasons = comparison.repair(repairable)
        except Unavailable as error:
            reasons = dict.fromkeys(repairable, str(error))
        remaining, in_flight = self._confirm(comparison, list(repairable))
        self.report.in_flight += len(in_flight)
        if len(remaining) < len(repairable) and comparison.can_repairs_cascade():
            self._may_have_cascaded = True
        for id, finding in repairable.items():
            del findings[id]
            if id not in remaining and id not in in_flight:
                self.report.repaired += 1
                self._list(Difference(id, finding.kind, comparison.name, finding.detail, True, None))
        for id, finding in remaining.items():
            reason = finding.obstacle or reasons.get(id) or "it still differs after the task has written it again"
            findings[id] = finding._replace(obstacle=reason[: limits.ETL_ERROR_SIZE_MAX])
        self._record(comparison, findings)

    def _confirm(self, comparison: Comparison, ids: Sequence[str]) -> tuple[Findings, Findings]:
        """Compare suspects before and after the task has caught up, for at most ROUNDS rounds.

        Return two sets of findings. The first are confirmed or cannot be verified. The second are still in flight,
        because their documents have changed in every round.
        """
        confirmed: Findings = {}
        earlier = self._compare(comparison, ids)
        for _ in range(ROUNDS):
            if not earlier:
                break
            reason = self._catch_up(comparison)
            if not reason:
                self._await_retries(comparison.task, earlier)
            later = self._compare(comparison, list(earlier))
            if reason:
                return confirmed | {id: unverified(finding, reason) for id, finding in later.items()}, {}
            failures = {lower(id): error for id, error in comparison.task.failures().items()}
            for id, finding in list(later.items()):
                error = failures.get(lower(id))
                if error and finding.kind is not Kind.FAILED:
                    finding = finding._replace(detail=f"{finding.detail}; the task lists it as failed: {error}")
                if error or finding.version == earlier[id].version:
                    confirmed[id] = finding
                    del later[id]
            earlier = later
        return confirmed, earlier

    def _compare(self, comparison: Comparison, ids: Sequence[str]) -> Findings:
        findings = comparison.compare(ids) if ids else {}
        if self._options.unknown == "ignore":
            return {id: finding for id, finding in findings.items() if not finding.is_unknown}
        return findings

    def _catch_up(self, comparison: Comparison) -> str:
        """Wait until the task has dealt with the present state of the source. Return why it has not, or ""."""
        seconds = self._options.wait_seconds
        deadline_ms = self._clock.monotonic_ms() + (0 if self._has_waited_in_vain else seconds * 1_000)
        has_caught_up = comparison.barrier()
        while not has_caught_up():
            reason = comparison.task.why_stopped()
            if not reason and self._clock.monotonic_ms() >= deadline_ms:
                self._has_waited_in_vain = True
                reason = f"the task has not caught up within {seconds} seconds"
            if reason:
                if reason not in self.report.obstacles:
                    self.report.obstacles.append(reason)
                return reason
            threads.sleep(_POLL_MS)
            jobs.check()
        self._has_waited_in_vain = False
        return ""

    def _await_retries(self, task: WatchedTask, findings: Findings) -> None:
        """Wait up to RETRY_WAIT_MS while the task is retrying one of these documents by itself.

        Such a document waits for others, which may be in flight themselves.
        """
        keys = {lower(id) for id in findings}
        deadline_ms = self._clock.monotonic_ms() + min(RETRY_WAIT_MS, self._options.wait_seconds * 1_000)
        while not keys.isdisjoint(map(lower, task.waiting_ids())):
            if task.why_stopped() or self._clock.monotonic_ms() >= deadline_ms:
                return
            threads.sleep(_POLL_MS)

    def _why_unrepairable(self, finding: Finding) -> str:
        """Return why a finding is not to be repaired, or "" if it can be."""
        if finding.is_unknown and self._options.unknown != "delete":
            return finding.obstacle or "nothing shows that this task has written it. See --unknown."
        if finding.kind is Kind.FAILED:
            return "it would fail again"
        return finding.obstacle

    def _record(self, comparison: Comparison, findings: Mapping[str, Finding]) -> None:
        """Count the findings as differences that are not repaired, and list them in the report."""
        for id, finding in findings.items():
            self.report.counts[finding.kind] += 1
            has_reason = self._options.repair or finding.kind is Kind.UNVERIFIED
            reason = self._why_unrepairable(finding) if has_reason else None
            self._list(Difference(id, finding.kind, comparison.name, finding.detail, False, reason or None))

    def _list(self, difference: Difference) -> None:
        """Add a difference to the report, with its detail shortened, unless the report has reached its limit."""
        if len(self.report.differences) < self._options.limit:
            difference.detail = difference.detail[: 2 * limits.ETL_ERROR_SIZE_MAX].encode(errors="replace").decode()
            self.report.differences.append(difference)
