"""`pynori collect`: one zip with the reports of a cluster, and with what a local node shows from outside."""

from __future__ import annotations

import contextlib
import io
import os
import zipfile
from pathlib import Path

import click
import msgspec

from pynori.cli import exit_codes
from pynori.cli.nodes import NODE_AS_TAG, with_names
from pynori.cli.server import URL, server_at
from pynori.cli.terminal import end, say, show
from pynori.client.http import ServerNotReachable, with_query
from pynori.runtime.files import filesystem
from pynori.runtime.system import thread_report
from pynori.runtime.system.host import descriptor_of
from pynori.runtime.time.clock import SystemClock

_WAIT_MS = 45_000  # a node gives up on another one much earlier


@click.command
@URL
@click.option("--node", metavar="NODE", type=NODE_AS_TAG, help="Only this node, instead of all.")
@click.option(
    "--data-dir",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="The data directory of a local node. Its files are listed, and its stacks are taken even if it hangs.",
)
@click.option("--output", "-o", type=click.Path(dir_okay=False, path_type=Path), help="[default: pynori-TIME.zip]")
def command(url: str, node: str | None, data_dir: Path | None, output: Path | None) -> None:
    """Write a zip with the stacks, logs, alerts, settings and figures of all nodes.

    It contains no secrets and no contents of documents. A node that does not respond is named in the zip, and the exit
    code is then 8.
    """
    output = output or Path(f"pynori-{SystemClock().now():%Y%m%d-%H%M%S}.zip")
    if filesystem.exists(output):
        end(exit_codes.CONFLICT, f"{output} already exists")
    files = {} if data_dir is None else _local_files(data_dir)
    content = io.BytesIO()
    with server_at(url, _WAIT_MS if data_dir is None else _WAIT_MS // 3) as client:
        try:
            content.write(client.request("GET", with_query("/admin/monitoring/package", node=node)))
        except ServerNotReachable as error:
            if data_dir is None:
                end(exit_codes.NOT_REACHABLE, f"{error}. Give the --url of another node, or this node's --data-dir.")
            files["error.txt"] = f"{error}\n".encode()
    with zipfile.ZipFile(content, "a", zipfile.ZIP_DEFLATED) as archive:
        for name, data in files.items():
            archive.writestr(name, data)
        errors = [archive.read(name).decode() for name in archive.namelist() if name.endswith("error.txt")]
    try:
        with os.fdopen(os.open(output, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
            file.write(content.getvalue())
    except OSError as error:
        end(exit_codes.FAILED, f"{output} cannot be written: {error.strerror}")
    show(str(output))
    if errors:
        say(with_names("".join(errors).strip()))
        end(exit_codes.PARTLY_DONE, "the zip lacks the reports of the nodes that did not respond")


def _local_files(folder: Path) -> dict[str, bytes]:
    listing = []
    for path in sorted(filesystem.glob(folder, "**/*")):
        with contextlib.suppress(OSError):  # the server has removed it meanwhile
            listing.append(f"{path.stat().st_size:>15} {path.relative_to(folder)}\n")
    files = {"local/files.txt": "".join(listing).encode(errors="replace")}
    if (process_id := _holder(folder)) is None:
        files["local/stacks.txt"] = b"No process that this user may inspect holds the data directory.\n"
    else:
        files["local/threads.json"] = msgspec.json.format(msgspec.json.encode(thread_report.threads_of(process_id)))
        files["local/stacks.txt"] = thread_report.stacks_of(process_id) or b"The process has written no stacks.\n"
    return files


def _holder(folder: Path) -> int | None:
    """Return the id of the process that has locked a folder, or None.

    The id in the lock file counts only if that process has the file open, since the id may have been reused.
    """
    with contextlib.suppress(OSError, ValueError):
        lock = (folder / "lock").resolve()
        process_id = int(lock.read_text().removeprefix("process "))
        if descriptor_of(process_id, str(lock)) is not None:
            return process_id
    return None
