"""`pynori upgrade PATH`: bring files to the formats of this version, or with `--check` say what that takes."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import click

from pynori import __version__
from pynori.cli import exit_codes
from pynori.cli.files import require_owner
from pynori.cli.keys import with_keys
from pynori.cli.terminal import AS_JSON, end, print_json, say, show
from pynori.errors import PynoriError
from pynori.runtime.files import filesystem

if TYPE_CHECKING:
    from pynori.upgrade.cli.plan import Plan, PlannedStep


@click.command
@click.argument("path", type=click.Path(path_type=Path))
@click.option("--check", is_flag=True, help="Change nothing. Say which steps will run, and what to do first.")
@AS_JSON
@with_keys
def command(path: Path, check: bool, as_json: bool) -> None:
    """Bring a server's data directory or an embedded database to the formats of this version.

    The same steps run by themselves when this version opens the files. Earlier releases refuse the files afterwards.

    \b
    pynori upgrade --check ./pynori-data      list the steps, also while a server runs on the directory
    pynori upgrade ./shop                     run them now, on files that are not in use

    An upgrade that was interrupted continues when it is run again. The indexes and key-value shards of a data directory
    are left to the server's start.

    \b
    Exit codes: 0 nothing stands in the way, 7 too little room, damage, or a task that would stop,
    8 some files were not read or not upgraded, 5 no such path, 1 it cannot be upgraded.
    """
    from pynori.upgrade.cli.survey import survey

    with _ending_on_errors():
        if not filesystem.exists(path):
            end(exit_codes.NOT_FOUND, f"{path} does not exist")
        before = after = survey(path)
        if not check and (before.steps or before.unread):
            _run(before)
            after = survey(path)
        remaining = {(step.name, step.folder) for step in after.steps}
        done = [step for step in before.steps if (step.name, step.folder) not in remaining]
        (_print_as_json if as_json else _print_as_text)(after, done)
    if after.problems:
        sys.exit(exit_codes.PROBLEMS_FOUND)
    is_unfinished = not check and bool(after.steps) and not after.is_data_directory
    sys.exit(exit_codes.PARTLY_DONE if after.unread or is_unfinished else exit_codes.DONE)


@contextmanager
def _ending_on_errors(advice: str = "") -> Iterator[None]:
    from pynori_core.base import EngineError

    try:
        yield
    except BrokenPipeError:
        raise  # The reader of the output has enough, and click ends the program without a word.
    except (EngineError, PynoriError, OSError) as error:
        end(exit_codes.FAILED, f"{error}\n{advice}" if advice else str(error))


def _run(plan: Plan) -> None:
    """Run the steps, or end the program before anything is written if they could not all be run."""
    from pynori.upgrade.cli.running import run_plan

    if plan.is_in_use:
        end(exit_codes.FAILED, f"{plan.path} is in use. Stop what has it open, or add --check to change nothing.")
    for folder in plan.without_key:
        end(exit_codes.FAILED, f"{folder}: {plan.unread[folder]}")
    for room in plan.rooms():
        if room.needed_bytes > room.free_bytes:
            end(exit_codes.PROBLEMS_FOUND, f"the upgrade needs {room.describe()}")
    require_owner(plan.path)
    with _ending_on_errors("No data is lost. Remove the cause, and run this command again."):
        run_plan(plan, say)


def _print_as_text(plan: Plan, done: list[PlannedStep]) -> None:
    def describe(step: PlannedStep) -> str:
        place = "/".join(step.folder.relative_to(plan.path).parts[:2]) if plan.is_data_directory else ""
        return f"{place}: {step.work.summary}" if place else step.work.summary

    _print_section("Done:", map(describe, done))
    opener = "the server starts" if plan.is_data_directory else "a program opens the folder"
    _print_section(f"Steps that will run when {opener} with Pynori {__version__}:", map(describe, plan.steps))
    _print_section("Room that they need:", (room.describe() for room in plan.rooms() if room.needed_bytes))
    _print_section("Problems:", plan.problems)
    _print_section("What to do:" if done else "What to do first:", plan.advice)
    _print_section("Not read:", (f"{folder}: {reason}" for folder, reason in plan.unread.items()))
    if not plan.steps and not plan.unread:
        show(f"{plan.path} has the formats of Pynori {__version__}.")


def _print_section(heading: str, items: Iterable[str]) -> None:
    if lines := [f"  - {item}" for item in items]:
        show(heading, *lines)


def _print_as_json(plan: Plan, done: list[PlannedStep]) -> None:
    def describe(step: PlannedStep) -> dict[str, object]:
        work = step.work
        return {"name": step.name, "path": str(step.folder), "summary": work.summary, "room_bytes": work.room_bytes}

    print_json(
        path=str(plan.path),
        kind="data directory" if plan.is_data_directory else "folder",
        version=__version__,
        in_use=plan.is_in_use,
        done=list(map(describe, done)),
        steps=list(map(describe, plan.steps)),
        room=[
            {"path": str(room.folder), "needed_bytes": room.needed_bytes, "free_bytes": room.free_bytes}
            for room in plan.rooms()
        ],
        problems=plan.problems,
        advice=plan.advice,
        unread=[{"path": str(folder), "reason": reason} for folder, reason in plan.unread.items()],
    )
