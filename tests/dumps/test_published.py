"""Files that RavenDB has written give what RavenDB itself has after importing them."""

import json

import pytest

from tests.dumps.remote import CONFIGURED, digits, own_entries
from tests.published import published, why_skipped

FOLDER = published("ravendb")
pytestmark = pytest.mark.skipif(not FOLDER.is_dir(), reason=why_skipped(FOLDER))


def assert_documents(found, name: str) -> None:
    """RavenDB gives some a new time, and some a new revision."""
    wanted = digits((FOLDER / f"{name}.expected.json").read_bytes())["documents"]
    for id, each in wanted.items():
        own = found[id]["@metadata"]
        for metadata in (own, each["@metadata"]):
            metadata["@flags"] = set(metadata.get("@flags", "").split(", ")) - {"", "HasRevisions"}
            metadata.get("@counters", []).sort()
        each["@metadata"].setdefault("@last-modified", own["@last-modified"])
        each["@metadata"].pop("@projection", None)
    assert found == wanted


@pytest.mark.parametrize("name", sorted(each.name for each in FOLDER.glob("*.ravendb*p") if "minimum" not in each.name))
def test_dumps(new, name: str) -> None:
    """Also after a second import. Each subscription is there; so is each index, or it is named as left out."""
    db, wanted = new(), json.loads((FOLDER / f"{name}.expected.json").read_bytes())
    result = db.load((FOLDER / name).read_bytes())
    assert {id: len(db.revisions(id)) for id in wanted["revisionsInFile"]} == wanted["revisionsInFile"]
    if name.startswith("full"):
        result = db.load((FOLDER / name).read_bytes())
    found, record, left_out = db.content(), db.record(), "\n".join(result["LeftOut"])
    assert_documents(found["documents"], name)
    assert found["attachments"] == {key: each["sha256"] for key, each in wanted["attachments"].items()}
    assert {id: len(versions) for id, versions in found["conflicts"].items()} == wanted["conflicts"]
    assert found["timeSeries"] == {key: own_entries(key, each) for key, each in wanted["timeSeries"].items()}
    for kind in ("counters", "identities", "compareExchange"):
        assert found[kind] == wanted[kind]
    for kind in ("Documents", "RevisionDocuments", "Conflicts", "Counters", "TimeSeries", "Identities", "Indexes"):
        assert result[kind]["ReadCount"] == wanted["answer"][kind]["ReadCount"], kind
    assert result["Documents"]["Attachments"]["ReadCount"] == wanted["answer"]["Documents"]["Attachments"]
    assert [record[field] for field in CONFIGURED] == [wanted["databaseRecord"].get(field) for field in CONFIGURED]
    missing = wanted["indexes"].keys() - {*record["Indexes"], *record["AutoIndexes"]}
    assert missing <= {"Growers/Shouted"}, left_out  # it needs a class in C#
    assert all(f"'{each}'" in left_out for each in missing)
    assert result["Subscriptions"]["ReadCount"] == len(wanted["subscriptions"])
    # One subscription has a position in these files, and in the one that was imported a second time.
    is_restarted = name in ("all-types.ravendbdump", "collections.ravendbdump")
    reported = [line.partition(":")[0] for line in result["LeftOut"] if "subscription" in line]
    assert reported == (["the position of subscription 'all-orders'"] if is_restarted else [])


def test_the_least_counter(new) -> None:
    """RavenDB cannot import its own file."""
    db, copy = new(), new()
    db.load((FOLDER / "counter-minimum.ravendbdump").read_bytes())
    copy.load(db.export())
    assert list(copy.counters("trees/1").values()) == [-(2**63)]


@pytest.mark.parametrize("name", ["orders.csv", "trees.csv"])
def test_csv(new, name: str) -> None:
    """The name of the file gives the collection."""
    db = new()
    db.call("POST", "smuggler/import/csv", files={"file": (name, (FOLDER / name).read_bytes())})
    assert_documents(db.documents(), name)
