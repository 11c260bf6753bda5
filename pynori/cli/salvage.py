"""`pynori salvage DIR --out FILE`: save the documents of a database that does not open."""

from __future__ import annotations

import base64
import sys
from collections.abc import Iterable, Iterator
from itertools import chain, islice
from pathlib import Path
from typing import Any

import click
import msgspec

from pynori.cli import exit_codes
from pynori.cli.files import DIRECTORY, environments, using, write_lines
from pynori.cli.keys import key_of, with_keys
from pynori.cli.outputs import open_output, output_key, with_protection
from pynori.cli.terminal import say, show
from pynori.errors import InvalidArgument
from pynori.runtime.files import filesystem
from pynori.security.keys import Key

LOSSES_SHOWN_MAX = 40  # the rest is in the file of losses


@click.command
@DIRECTORY
@click.option("--out", required=True, type=click.Path(path_type=Path), help="The output file or folder.")
@with_keys
@with_protection
def command(directory: Path, out: Path) -> None:
    """Recover every document whose pages are intact, with the rules that an export has, without writing to DIRECTORY.

    \b
    pynori salvage ./pynori-data/Databases/shop --out shop.jsonl
    pynori import shop.jsonl --database shop2 --create
    pynori salvage ./pynori-data --out rescued/           the cluster's state and all databases

    \b
    Up to three more files are written beside the output FILE:
    FILE.lost.txt            lists what is lost
    FILE.outdated.jsonl      has older versions of lost documents, and deleted ones
    FILE.state.jsonl         has values of the cluster's state

    \b
    An encrypted database needs --output-key-file or --in-the-clear.
    Exit codes: 0 nothing is lost, 8 documents or rules are lost, 1 the files cannot be read.
    """
    found = environments(directory)
    into_folder = filesystem.is_dir(out) or len(found) != 1 or found[0] != directory
    with using(directory):
        key = output_key(any(key_of(folder) is not None for folder in found))
    complete = True
    for environment in found:
        target = out / f"{environment.name}.jsonl" if into_folder else out
        with using(environment):
            target.parent.mkdir(0o700, parents=True, exist_ok=True)
            complete = salvage(environment, target, key) and complete
    sys.exit(exit_codes.DONE if complete else exit_codes.PARTLY_DONE)


def salvage(environment: Path, target: Path, key: Key | None = None) -> bool:
    """Write what is left of one environment, encrypted if there is a key. Returns whether nothing is lost."""
    from pynori_core.tools import Salvage

    from pynori.documents.export.writing import salvage_doubts, salvaged_lines
    from pynori.documents.operation_marks import running_mark

    possible = count = 0
    with Salvage(environment, key_of(environment)) as wreck:
        wreck.survey()
        losses = list(wreck.losses())
        lines = []
        for etag, id, json, judgement in wreck.documents():
            count += 1
            if running_mark(id, json) is not None:
                lines.append(f"a rename or a drop is half done, as {id} says. Repeat it after the import.")
            if judgement == "possible":
                possible += 1
                lines.append(f"document {id}, etag {etag}, may have been changed or deleted later")
            if judgement == "conflict":
                lines.append(f"document {id}, etag {etag}, is one of several versions in conflict")
        lines += salvage_doubts(wreck)
        documents: Iterator[bytes] = (json for _, _, json, _ in wreck.documents())
        documents = with_stored_rules(environment, documents, wreck.positions(), losses)
        carried = write(target, chain(documents, map(msgspec.json.encode, salvaged_lines(wreck))), key) - count
        old_versions = (json for _, _, json, _ in wreck.documents(outdated=True))
        outdated = write(beside(target, "outdated.jsonl"), old_versions, key)
        values = write(beside(target, "state.jsonl"), map(state_line, wreck.state()), key)
    write(beside(target, "lost.txt"), (line.encode("utf-8") for line in losses + lines), key)
    for line in losses[:LOSSES_SHOWN_MAX]:
        show(f"{environment}: {line}")
    if len(losses) > LOSSES_SHOWN_MAX:
        show(f"{environment}: and {len(losses) - LOSSES_SHOWN_MAX} more, in {beside(target, 'lost.txt')}")
    parts = [f"{count} documents in {target}" if count else "no documents"]
    parts += [f"{possible} of them may not be the newest"] if possible else []
    parts += [f"{carried} lines of extensions"] if carried else []
    parts += [f"{outdated} outdated versions in a separate file"] if outdated else []
    parts += [f"{values} values of the cluster state in a separate file"] if values else []
    say(f"{environment}: " + ", ".join(parts) + ("" if losses or lines else "; nothing is lost"))
    return not losses and not lines


def with_stored_rules(
    environment: Path, documents: Iterator[bytes], positions: Iterable[tuple[str, int]], losses: list[str]
) -> Iterator[bytes]:
    """Return the documents of a folder with its rules and numbers, as in an export. If that fails, add to `losses`."""
    from pynori.cli.export_rules import SourceRules
    from pynori.documents.export.numbers import numbers_among
    from pynori.documents.export.rules import CarriedRules, History, with_member
    from pynori.embed.folder_record import read_record
    from pynori.importer.contents import with_ttl

    fields: dict[str, Any] = {}
    history = History(numbers=numbers_among(positions))
    try:
        record = read_record(environment, "", key_of(environment))
        rules = CarriedRules.of_record(record.fields, "", history)
    except Exception as error:  # No damage to that file may keep the documents in.
        losses.append(f"the unique rules, declared indexes and schemas are lost: {error}")
        rules = CarriedRules.of_record({}, "", history)
    else:
        fields = record.fields
        if not record.has_all_rules:
            losses.append("the unique rules of an earlier release may be lost, since their indexes are damaged")
    if SourceRules(fields, has_static_indexes=False).has_expiration:
        documents = map(with_ttl, documents)
    first_lines = list(islice(documents, 1))
    try:
        carriers = [with_member(line, rules) for line in first_lines] if rules else first_lines
    except InvalidArgument:
        carriers = []
    if rules and not carriers:
        losses.append("there is no document that can carry the generated numbers, or any rules, so these are lost")
    return chain(carriers or first_lines, documents)


def beside(target: Path, ending: str) -> Path:
    return target.with_name(f"{target.name}.{ending}")


def state_line(entry: tuple[str, bytes, bytes]) -> bytes:
    """One value of the state as a line of JSON. A value that is not JSON itself is written in base64."""
    tree, key, value = entry
    try:
        shown = msgspec.Raw(value) if msgspec.json.decode(value) is not None else msgspec.Raw(b"null")
    except msgspec.DecodeError:
        shown = msgspec.Raw(msgspec.json.encode({"base64": base64.b64encode(value).decode()}))
    return msgspec.json.encode({"tree": tree, "key": key.decode("utf-8", "replace"), "value": shown})


def write(path: Path, lines: Iterable[bytes], key: Key | None) -> int:
    """Write a file of these lines, and return their number. Without lines, the path stays as it is."""
    lines = iter(lines)
    first = next(lines, None)
    if first is None:
        return 0
    with open_output(path, key) as file:
        return write_lines(file, chain((first,), lines))
