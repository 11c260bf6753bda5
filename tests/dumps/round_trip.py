"""A database with every kind goes from Pynori to RavenDB and back, and one from RavenDB to Pynori and back.

    ci/roundtrip --ravendb COMMAND [--seeds 3]

COMMAND starts RavenDB without TLS, and takes --ServerUrl and --DataDir. Each difference in content is printed.
"""

from __future__ import annotations

import argparse
import shlex
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

from pynori.dumps.options import TYPES
from tests.dumps.every_kind import change, everything, fill
from tests.dumps.remote import Remote


def differences(left: Any, right: Any, path: str) -> Iterator[str]:
    if isinstance(left, dict) and isinstance(right, dict):
        for name in left | right:
            yield from differences(left.get(name), right.get(name), f"{path}/{name}")
    elif isinstance(left, list) and isinstance(right, list) and len(left) == len(right):
        for index, pair in enumerate(zip(left, right, strict=True)):
            yield from differences(*pair, f"{path}/{index}")
    elif left != right:
        yield f"{path}: {str(left)[:600]} has become {str(right)[:600]}"


def round_trip(home: str, abroad: str, seed: int) -> Iterator[str]:
    with closing(Remote(home)) as first, closing(Remote(abroad)) as second, closing(Remote(home)) as third:
        fill(first, seed)
        wanted = everything(first)
        for source, target, step in ((first, second, "there"), (second, third, "back")):
            result = target.load(source.export(), SkipRevisionCreation=True)
            yield from (f"{step}: {each}" for each in result["Messages"] if " INFO] " not in each)
            yield from differences(wanted, everything(target), step)


def incremental(peer: str, own: str, seed: int) -> Iterator[str]:
    """RavenDB exports what has changed since an etag as it writes an incremental backup."""
    options = {"OperateOnTypes": ",".join(TYPES), "SkipRevisionCreation": True}
    with closing(Remote(peer)) as source, closing(Remote(own)) as target:
        fill(source, seed)
        etag = source.get("stats")["LastDatabaseEtag"]
        target.load(source.export(**options), **options)
        change(source)
        yield from target.load(source.export(etag + 1, **options), **options)["LeftOut"]
        yield from differences(everything(source), everything(target), "changed")


def main() -> None:
    from beside_ravendb import Server

    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--ravendb", type=shlex.split, metavar="COMMAND", required=True)
    parser.add_argument("--seeds", type=int, default=3)
    options, has_failed = parser.parse_args(), False
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        own = Server([sys.executable, "-m", "pynori", "serve", "--log-level=warn"], Path(folder, "own"), stack)
        peer = Server(options.ravendb, Path(folder, "peer"), stack)
        for seed in range(options.seeds):
            for name, trip, home, abroad in (
                ("from Pynori and back", round_trip, own, peer),
                ("from RavenDB and back", round_trip, peer, own),
                ("changes from RavenDB", incremental, peer, own),
            ):
                found = list(trip(f"http://{home.address}", f"http://{abroad.address}", seed))
                print(f"seed {seed}, {name}: {len(found)} differences", *found[:20], sep="\n  ")
                has_failed |= bool(found)
    sys.exit(has_failed)


if __name__ == "__main__":
    main()
