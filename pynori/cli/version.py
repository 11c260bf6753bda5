"""`pynori version`: the numbers that matter for upgrades."""

from __future__ import annotations

import platform

import click

import pynori
from pynori.cli.terminal import AS_JSON, print_json, show
from pynori.protocol.hello import PROTOCOL

RAVENDB_PROTOCOL = "7.2"


@click.command
@AS_JSON
def command(as_json: bool) -> None:
    """Print the versions of Pynori, the data directory layout, the protocol and Python."""
    from pynori.upgrade.server.directory_format import FORMAT

    numbers = {
        "pynori": pynori.__version__,
        "data directory format": FORMAT,
        "protocol number": PROTOCOL,
        "protocol": f"RavenDB {RAVENDB_PROTOCOL}",
        "python": platform.python_version(),
    }
    if as_json:
        print_json(**numbers)
        return
    for name, value in numbers.items():
        show(f"{name} {value}")
