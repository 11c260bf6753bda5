"""`pynori launcher`: write the programs through which RavenDB's embedded packages and test drivers start Pynori."""

from __future__ import annotations

import os
import shlex
import shutil
import sys
from pathlib import Path

import click

from pynori.cli import exit_codes
from pynori.cli.terminal import end, show
from pynori.runtime.files import filesystem

HEAD = "#!/bin/sh\n# Written by `pynori launcher`.\n"

# A settings.json in the current folder belongs to the program under test, so the server gets the one beside it instead.
# It has a variable of its own, because a test driver names a file of settings too.
# With -P, modules in the current folder cannot take the place of the server's.
SERVER = """\
# It starts Pynori in place of RavenDB's server.
PYNORI_LAUNCHER_SETTINGS={settings}
export PYNORI_LAUNCHER_SETTINGS
exec {python} -P -m pynori serve "$@"
"""

DOTNET = """\
# It starts Pynori for `dotnet [--fx-version VERSION] Raven.Server.dll ...`, and leaves other commands to .NET.
if [ "$1" = --fx-version ] && [ "${{3##*/}}" = Raven.Server.dll ]; then
    shift 2
fi
if [ "${{1##*/}}" = Raven.Server.dll ]; then
    shift
    exec {server} "$@"
fi
{otherwise}
"""
WITHOUT_DOTNET = """\
echo "This dotnet only starts Pynori. If a driver asks it for runtimes, clear the driver's framework version." >&2
exit 1"""


@click.command
@click.argument("folder", type=click.Path(file_okay=False, path_type=Path))
def command(folder: Path) -> None:
    """Write programs into FOLDER with which RavenDB's embedded packages and test drivers start Pynori.

    Give FOLDER to the package as its server directory, or FOLDER/dotnet as its path of .NET. The programs run this
    installation of Pynori.

    \b
    pynori launcher build/ravendb
    """
    folder = folder.absolute()
    server, dotnet, settings = folder / "Raven.Server", folder / "dotnet", folder / "settings.json"
    real_dotnet = _find_dotnet()
    otherwise = f'exec {shlex.quote(real_dotnet)} "$@"' if real_dotnet else WITHOUT_DOTNET
    scripts = {
        server: SERVER.format(python=shlex.quote(sys.executable), settings=shlex.quote(str(settings))),
        dotnet: DOTNET.format(server=shlex.quote(str(server)), otherwise=otherwise),
    }
    try:
        for path in scripts:
            if os.path.lexists(path) and not _is_launcher(path):
                end(
                    exit_codes.CONFLICT, f"'{path}' exists and is another program. Remove it, or choose another folder."
                )
        folder.mkdir(parents=True, exist_ok=True)
        for path, script in scripts.items():
            path.write_bytes(os.fsencode(HEAD + script))
            path.chmod(0o755)
        if not filesystem.exists(settings):
            settings.write_text("{}\n")
    except OSError as error:
        end(exit_codes.FAILED, f"'{error.filename}' cannot be written: {error.strerror}")
    show(f"Server directory: {folder}", f"Path of .NET: {dotnet}")


def _is_launcher(path: Path) -> bool:
    try:
        with path.open("rb") as file:
            return file.read(len(HEAD)) == HEAD.encode()
    except OSError:
        return False


def _find_dotnet() -> str | None:
    """Return the first `dotnet` on the PATH that is not a launcher."""
    candidates = (shutil.which("dotnet", path=directory) for directory in os.get_exec_path())
    return next((os.path.abspath(path) for path in candidates if path and not _is_launcher(Path(path))), None)
