"""The import of a dump replaces nothing that differs unless it is asked to, and a revert undoes it."""

from datetime import UTC, datetime
from pathlib import Path

import pytest

import pynori
from tests.dumps.remote import document, dump_of
from tests.dumps.test_verbs import run as run

BY_N = "from order in docs.Orders select new { order.n }"


def fill(db: pynori.Database) -> None:
    orders = db.collection("Orders")
    orders.keep_revisions(6)
    orders.set_schema({"required": ["n"]})
    for number in (1, 2, 3):
        orders.put({"n": number}, id=f"orders/{number}")
    db.put_index("ByN", BY_N)


CHANGES = {
    "documents: 2, such as 'orders/1'": lambda db: [db.collection("Orders").update(f"orders/{n}", n=0) for n in (1, 2)],
    "the rule of 'Orders' in Revisions": lambda db: db.collection("Orders").keep_revisions(1),
    "the rule of 'Orders' in SchemaValidation": lambda db: db.collection("Orders").set_schema({"type": "object"}),
    "the index 'ByN'": lambda db: db.put_index("ByN", BY_N.replace("order.n", "order.m")),
}


@pytest.mark.parametrize("is_served", [False, True])
@pytest.mark.parametrize("clash", CHANGES)
def test_a_difference_is_refused_before_anything_is_written(run, new, clash: str, is_served: bool) -> None:
    served = new()
    place, target = (f"{served.url}/{served.name}", f"--database {served.name}") if is_served else ("to", "--folder to")
    with pynori.open("from") as source, pynori.open(place) as db:
        source.put("first", {})
        fill(source)
        CHANGES[clash](source)
        fill(db)
    run("export --folder from -o all.ravendbdump")
    before = run(f"export {target}").stdout
    said = run(f"import all.ravendbdump {target}", 6).output
    assert clash in said and "--replace" in said
    assert run(f"export {target}").stdout == before
    run(f"import all.ravendbdump {target} --replace")
    run(f"import all.ravendbdump {target}")  # Now all is equal.
    with pynori.open(place) as db:
        assert db.get("first") is not None


def test_a_dump_of_every_kind_is_equal_to_its_own_import(run, filled, new) -> None:
    copy = new()
    run(f"export --database {filled.name} -o all.ravendbdump --include-secrets")
    for _ in range(2):
        run(f"import all.ravendbdump --database {copy.name}")
    assert copy.content() == filled.content()


@pytest.mark.parametrize("kind", ["spelling", "attachment", "counter", "series", "value"])
def test_what_belongs_to_an_equal_document_is_compared_too(run, new, kind: str) -> None:
    source, target = new(), new()
    for number, db in enumerate((source, target)):
        db.call("PUT", f"docs?id={'Aa'[number] if kind == 'spelling' else 'a'}", json={})
        if kind == "attachment":
            db.call("PUT", "attachments?id=a&name=x", data=bytes([number]))
        elif kind == "counter":
            increment = {"Type": "Increment", "CounterName": "x", "Delta": number + 1}
            db.call("POST", "counters", json={"Documents": [{"DocumentId": "a", "Operations": [increment]}]})
        elif kind == "series":
            entry = {"Timestamp": "2026-01-01T00:00:00Z", "Values": [number]}
            db.call("POST", "timeseries?docId=a", json={"Name": "x", "Appends": [entry]})
        elif kind == "value":
            db.call("PUT", "cmpxchg?key=x&index=0", json={"Object": number})
    before = target.content()
    run(f"export --database {source.name} -o all.ravendbdump")
    assert ": 1, such as" in run(f"import all.ravendbdump --database {target.name}", 6).output
    assert target.content() == before
    target.load(source.export())  # RavenDB's clients replace without asking.
    assert target.content() != before


def test_a_collection_that_the_dump_lacks_is_an_error(run) -> None:
    Path("all.ravendbdump").write_bytes(dump_of(Docs=[document("a")]))
    assert "no collection 'thing'" in run("import all.ravendbdump --folder to --create --collection Thing", 1).output
    run("import all.ravendbdump --folder to --collection things")


def test_a_revert_undoes_the_import_of_a_dump(run, new) -> None:
    """The dump's revisions are newer than the target's, and older than the time of the revert."""
    source, target = new(), new()
    for db, ids in ((target, ["orders/1"]), (source, ["orders/1", "orders/1", "orders/2"])):
        db.call("POST", "admin/revisions/config", json={"Default": {"MinimumRevisionsToKeep": 9}})
        for number, id in enumerate(ids):
            db.call("PUT", f"docs?id={id}", json={"of": db.name, "n": number, "@metadata": {"@collection": "Orders"}})
    run(f"export --database {source.name} -o all.ravendbdump")
    moment = datetime.now(UTC).isoformat()
    run(f"import all.ravendbdump --database {target.name} --replace")
    assert [order["of"] for order in target.documents().values()] == [source.name] * 2
    target.revert(moment)
    assert {id: order["of"] for id, order in target.documents().items()} == {"orders/1": target.name}


def test_a_replaced_version_is_kept_for_the_age_of_the_rule(run, new) -> None:
    """The dump's revisions are newer than that version, and were replaced long ago."""

    def version(year: int) -> dict:
        metadata = {"@last-modified": f"{year}-01-01T00:00:00.0000000Z", "@flags": "HasRevisions"}
        return document("a", metadata=metadata | {"@change-vector": f"A:{year}-{'A' * 22}"}, year=year)

    target = new()
    target.load(dump_of(Docs=[version(2001)], RevisionDocuments=[version(2000), version(2001)]))
    target.call("POST", "admin/revisions/config", json={"Default": {"MinimumRevisionAgeToKeep": "30.00:00:00"}})
    Path("all.ravendbdump").write_bytes(dump_of(Docs=[version(2003)], RevisionDocuments=[version(2002), version(2003)]))
    moment = datetime.now(UTC).isoformat()
    run(f"import all.ravendbdump --database {target.name} --replace")
    assert {revision["year"] for revision in target.revisions("a")} == {2001, 2002, 2003}
    target.revert(moment)
    assert target.documents()["a"]["year"] == 2001
