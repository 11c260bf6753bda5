"""`pynori version`: the numbers that matter for upgrades."""

from __future__ import annotations

import platform

import click

import pynori
from pynori.cli.terminal import AS_JSON, print_json, show

PROTOCOL = "7.2"


@click.command
@AS_JSON
def command(as_json: bool) -> None:
    """Print the versions of Pynori, the data directory layout, the protocol and Python."""
    from pynori.server.process.data_directory import FORMAT

    numbers = {
        "pynori": pynori.__version__,
        "data directory format": FORMAT,
        "protocol": f"RavenDB {PROTOCOL}",
        "python": platform.python_version(),
    }
    if as_json:
        print_json(**numbers, **{"file format": FORMAT})  # the name under which version 0.1.0 prints it
        return
    for name, value in numbers.items():
        show(f"{name} {value}")
