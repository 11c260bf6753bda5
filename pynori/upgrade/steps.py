"""What an upgrade step is, and how the steps for one kind of file are found and run. DESIGN.md has the rules."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

import msgspec

from pynori.runtime.files.bound_folder import with_real_paths


class Work(msgspec.Struct, frozen=True):
    """What a step has to do for some files."""

    summary: str  # in the imperative, such as "rebuild the index 'Orders'"
    room_bytes: int = 0  # an estimate of the free space that it needs beside those files


class Step[Subject](msgspec.Struct, frozen=True):
    """One change of stored files. Its subject is what their owner has just opened, such as a database's store."""

    name: str  # Scripts read it in the output of `pynori upgrade --json`, so it never changes.
    find_work: Callable[[Subject], Work | None]  # It only reads, and is quick if there is nothing to do.
    run: Callable[[Subject], None]


def pending_steps[Subject](steps: Iterable[Step[Subject]], subject: Subject) -> Iterator[tuple[Step[Subject], Work]]:
    """Yield the steps that have work to do. Each is asked only when the caller is done with the one before it."""
    for step in steps:
        if (work := step.find_work(subject)) is not None:
            yield step, work


def run_steps[Subject](steps: Iterable[Step[Subject]], subject: Subject, place: Path | str) -> None:
    """Run the steps that have work to do, in order. Blocks. `place` names the files in the log."""
    for step, work in pending_steps(steps, subject):
        from pynori.runtime.reporting import log  # Opening a folder that needs no step does without it.

        log.info("upgrade", f"{with_real_paths(place)}: {work.summary}", step=step.name)
        step.run(subject)
        log.info("upgrade", f"{with_real_paths(place)}: done", step=step.name)
