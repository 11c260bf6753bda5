"""The smaller formats are read as each release in `releases` wrote them."""

import json
import tarfile
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import uvloop
from pynori_core.documents import Batch, DocumentSnapshot, DocumentStore
from pynori_core.tools import restore_records

import pynori
from pynori.backup.chains import restore_points
from pynori.backup.destinations import Folder
from pynori.cluster.membership import gossip
from pynori.cluster.recovery.folder_marks import Origin, read_mark
from pynori.documents import receipts
from pynori.security.key_ring import FILES, KEYS, SYSTEM_KEY, KeyRing
from pynori.security.sodium import install_cipher
from tests.backup.served import restore
from tests.compat.make_release import CLOCK, GOSSIP, HERE, held_by
from tests.core.instance import Instance
from tests.encrypted import KEY
from tests.http.conftest import opened_api
from tests.http.test_request_ids import last_etag, outcome, send


@pytest.fixture(params=sorted(HERE.glob("*.tar.xz")), ids=lambda path: path.name)
def golden(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    with tarfile.open(request.param) as archive:
        if hasattr(tarfile, "data_filter"):  # Debian 12's Python is older
            archive.extraction_filter = tarfile.data_filter
        archive.extractall(tmp_path)
    return tmp_path


@pytest.fixture
def messages(golden: Path) -> Any:
    return json.loads((golden / "messages.json").read_text())


def test_receipts_of_another_member_repeat_their_responses(messages: Any) -> None:
    async def main() -> None:
        async with opened_api() as api:
            receipts.add_arrived(batch := Batch(), bytes.fromhex(messages["receipts"]["sent"]))
            await api.server.databases.find("db").database.submit(batch)
            for each in messages["receipts"]["requests"]:
                assert json.loads((await send(api, each["id"], each["commands"])).body) == each["response"]
            assert await outcome(api, messages["receipts"]["void"]) == "NotStored" and await last_etag(api) == 0

    uvloop.run(main())


def test_stored_receipts_are_found(messages: Any, tmp_path: Path) -> None:
    stored = [(bytes.fromhex(key), bytes.fromhex(value)) for key, value in messages["receipts"]["stored"].items()]
    with closing(DocumentStore.create(str(tmp_path / "db"), bytes(16), "A")) as store:
        restore_records(store, False, stored)
        with closing(DocumentSnapshot(store)) as snapshot:
            assert receipts.outgoing(snapshot, 0, 100).hex() == messages["receipts"]["sent"]


def test_frames(messages: Any) -> None:
    """The receiver keeps the content version, and passes it on."""
    with closing(Instance("B")) as receiver:
        for frame in messages["frames"]["sent"]:
            receiver.apply(bytes.fromhex(frame))
        assert held_by(receiver) == messages["frames"]["held"]
        assert receiver.outgoing(0, "").frame[3] == 3 and receiver.findings() == []


def test_gossip(messages: Any) -> None:
    payload = bytes.fromhex(messages["gossip"])
    assert gossip.decode(payload, GOSSIP.target) == GOSSIP and gossip._clock_of(payload) == CLOCK


def test_each_key_file_stands_in_for_those_before_it(golden: Path) -> None:
    install_cipher()
    for name in FILES:
        ring = KeyRing.read(golden / "keys" / KEYS, KEY)
        assert (ring.source, ring.system_is_encrypted) == (name, True)
        assert ring.get("Vault") == (None if name == SYSTEM_KEY else KEY)
        (golden / "keys" / name).unlink()


def test_the_mark_of_a_folder_shows_that_it_is_a_copy(golden: Path) -> None:
    mark = read_mark(golden / "marked")
    assert (mark.origin, mark.group) == (Origin.COPIED, "group")


def test_the_configuration_of_an_embedded_database(golden: Path) -> None:
    pynori.open(golden / "db").close()
    (golden / "configuration.json").rename(golden / "db" / "configuration.json")
    with pynori.open(golden / "db") as db:
        assert db.backend.parts().configuration("Expiration")["DeleteFrequencyInSec"] == 3600


def test_backups_with_their_marks(golden: Path) -> None:
    copy, lone, sound = restore_points(Folder(golden / "backups"))
    assert "restored copy" in copy.doubt and (lone.doubt, sound.doubt) == ("no majority", None)

    async def main() -> None:
        async with opened_api() as api:
            await restore(api, Path(sound.location), "again")
            counters = await api.json("GET", "/databases/again/counters?docId=users/1")
            assert [each["TotalValue"] for each in counters["Counters"]] == [1]

    uvloop.run(main())
