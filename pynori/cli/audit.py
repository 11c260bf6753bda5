"""`pynori audit`: verify the chain of hashes through the files of an audit log."""

from __future__ import annotations

from pathlib import Path

import click

from pynori.cli import exit_codes
from pynori.cli.terminal import end, show
from pynori.runtime.files import filesystem


@click.command
@click.argument("folder", type=click.Path(path_type=Path))
def command(folder: Path) -> None:
    """Verify that no line of an audit log was changed or removed.

    FOLDER is the folder of the log, or the data directory that contains it.
    """
    from pynori.server.process.data_directory import AUDIT
    from pynori.server.security.audit import FILES, verify

    try:
        files = sorted(filesystem.glob(folder, FILES)) or sorted(filesystem.glob(folder / AUDIT, FILES))
        problems = list(verify(files))
    except OSError as error:
        end(exit_codes.FAILED, f"{error.filename} cannot be read: {error.strerror}")
    if not files:
        end(exit_codes.NOT_FOUND, f"{folder} contains no audit log that this user can read")
    show(*problems)
    if problems:
        end(exit_codes.PROBLEMS_FOUND, "the audit log was changed or is incomplete")
    show(f"The audit log is intact from {files[0].name} to {files[-1].name}.")
