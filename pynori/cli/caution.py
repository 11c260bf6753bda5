"""Safeguards that destructive subcommands share: `--dry-run`, a confirmation prompt, and a report of what is lost."""

from __future__ import annotations

import sys
from collections.abc import Iterable

import click

from pynori.cli import exit_codes
from pynori.cli.nodes import with_names
from pynori.cli.terminal import end, say, show

DRY_RUN = click.option("--dry-run", is_flag=True, help="Only show what would happen, or why it would be refused.")
YES = click.option("--yes", "-y", is_flag=True, help="Do not ask at a terminal before the only copy is deleted.")


def show_dry_run(action: str, losses: Iterable[str] = ()) -> None:
    """Print the result of `--dry-run`. action: a phrase that follows "would"."""
    show(f"would {with_names(action)}", *(f"would lose {with_names(loss)}" for loss in losses))


def say_losses(losses: Iterable[str]) -> None:
    """Tell what a subcommand has given up."""
    for loss in losses:
        say(f"given up: {with_names(loss)}")


def is_at_terminal() -> bool:
    """Return whether a person can be asked. Scripts never are."""
    return sys.stdin is not None and sys.stdin.isatty() and sys.stderr.isatty()


def confirm(warning: str, word: str) -> None:
    """Show a warning and ask the user to type `word`. Exit if they type anything else."""
    say(f"{with_names(warning)}\nTo go on, type {word}:")
    if sys.stdin.readline().strip() != word:
        end(exit_codes.FAILED, "nothing was changed")
