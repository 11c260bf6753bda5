"""Makes the golden files of a release's smaller formats: python -m tests.compat.make_release. Once for each release.

They are receipts, a replication frame, a gossip message, key files, the mark of a folder, the configuration of an
embedded database, and backups with their marks. Do not make the files of a released version again.
"""

import asyncio
import json
import tarfile
import tempfile
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest import mock

import uvloop
from pynori_core.documents import DocumentSnapshot, outgoing
from pynori_core.tools import backup_records

import pynori
from pynori.backup import names
from pynori.backup.retention import mark_name
from pynori.cluster.membership import gossip
from pynori.cluster.membership.swim_types import Liveness, News, SwimKind, SwimMessage
from pynori.cluster.recovery.folder_marks import write_mark
from pynori.documents import receipts
from pynori.runtime.time.clock_watch import Reading
from pynori.security.key_ring import KEYS, KeyRing
from pynori.security.sodium import install_cipher
from pynori.server.services.backups import source
from tests.backup.served import back_up, carry, put
from tests.core.carrying import append, values_of
from tests.core.instance import Instance
from tests.encrypted import KEY
from tests.http.conftest import opened_api
from tests.http.test_request_ids import BATCHES, new_id, outcome, send

HERE = Path(__file__).resolve().parent / "releases"
GOSSIP = SwimMessage(SwimKind.PING, 7, 5, 3, 7, (News(9, Liveness.FAILED, 2, 5),))
CLOCK = Reading(1_800_000_600_000.5, 1_800_000_000_000.5)


async def make_receipts() -> dict[str, Any]:
    """Requests with their responses, a void id, and their receipts as they are stored and as they are sent."""
    async with opened_api() as api:
        requests = []
        for kind in ("patches", "counter", "plain"):
            await put(api, "accounts/1", n=0)
            response = await send(api, id := await new_id(api), BATCHES[kind])
            requests.append({"id": id, "commands": BATCHES[kind], "response": json.loads(response.body)})
        await outcome(api, void := await new_id(api))
        with closing(api.server.databases.find("db").database.snapshot()) as snapshot:
            records = backup_records(snapshot, False, receipts.PREFIX, 100)
            stored = {key.hex(): value.hex() for key, value in records if key.startswith(receipts.PREFIX)}
            sent = receipts.outgoing(snapshot, 0, 100).hex()
    return {"requests": requests, "void": void, "stored": stored, "sent": sent}


def held_by(instance: Instance) -> Any:
    """Its items and their values, as JSON has them."""
    with closing(DocumentSnapshot(instance.store)) as snapshot:
        return json.loads(json.dumps([instance.get("d"), values_of(snapshot)], default=bytes.hex))


def make_frames() -> dict[str, Any]:
    """Those of a delayed link: one with a content version, and one with the first half and the boundary of a split."""
    with closing(Instance("A")) as sender, closing(Instance("B")) as receiver:
        sender.put("d")
        sender.run(append("d", "s", *range(0, 10_000, 10)))
        first = sender.outgoing(0, "")
        receiver.apply(first.frame, first.vector)
        sender.run(append("d", "s", *range(1, 1_000, 10)))
        sender.run(append("d", "s", 20_000))
        until_etag = sender.store.last_etag - 2
        second = outgoing(sender.store, first.last_etag, "", 1_000, 1 << 20, until_ticks=1, until_etag=until_etag)
        receiver.apply(second.frame)
        assert first.frame[3] == second.frame[3] == 3
        return {"sent": [first.frame.hex(), second.frame.hex()], "held": held_by(receiver)}


async def make_backups(folder: Path) -> None:
    """From old to new: a sound chain, one without a majority, and one of a restored copy."""
    moment = source.Moment

    def without_majority(*arguments: Any, **keywords: Any) -> Any:
        return replace(moment(*arguments, **keywords), doubt="no majority")

    async with opened_api() as api:
        await put(api, "users/1", Age=1)
        await carry(api, "db", 1)
        mark = mark_name(api.server.databases.find("db").group_id, 7)
        for name, marks in (("a", [mark]), ("b", [mark + names.BEHIND]), ("c", [mark, names.COPY_MARK])):
            with mock.patch.object(source, "Moment", without_majority if name == "b" else moment):
                chain = folder / name / (await back_up(api, folder / name)).folder
            for each in marks:
                (chain / each).touch()
            chain.rename(folder / chain.name)
            (folder / name).rmdir()
            await put(api, f"users/{name}")


def make_files(place: Path) -> None:
    install_cipher()
    (place / "keys").mkdir()
    ring = KeyRing(place / "keys" / KEYS, KEY)
    ring.note_system(is_encrypted=True)
    ring.put("Vault", KEY)
    (place / "marked").mkdir()
    write_mark(place / "marked", "group")
    with pynori.open(place / "embedded") as db:
        db.backend.parts().configure("Expiration", {"DeleteFrequencyInSec": 3600})
    (place / "embedded" / "configuration.json").rename(place / "configuration.json")


async def make(target: Path, place: Path) -> None:
    await asyncio.to_thread(make_files, place)
    await make_backups(place / "backups")
    frames = await asyncio.to_thread(make_frames)
    messages = {"receipts": await make_receipts(), "frames": frames, "gossip": gossip.encode(GOSSIP, CLOCK).hex()}
    (place / "messages.json").write_text(json.dumps(messages))
    with tarfile.open(target, "x:xz") as archive:
        for name in ("backups", "configuration.json", "keys", "marked", "messages.json"):
            archive.add(place / name, name)


if __name__ == "__main__":
    HERE.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as folder:
        uvloop.run(make(HERE / f"{pynori.__version__}.tar.xz", Path(folder)))
