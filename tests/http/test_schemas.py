"""Schemas over HTTP: the writers that they bind, those that they do not, the report, and clusters."""

from __future__ import annotations

import asyncio
import json
from typing import Any

import pytest

from pynori.schemas.schema import Schema
from tests.backup.served import back_up, restore
from tests.http.test_revisions import DB, Shop
from tests.waiting import until

CONFIGURE = "/admin/schema-validation/config"
SCHEMA = json.dumps(
    {"properties": {"n": {"maximum": 10}, "text": {}}, "required": ["n"], "additionalProperties": False}
)
LOOKAHEAD = json.dumps({"properties": {"n": {"maximum": 10}, "text": {"pattern": "^(?=x)"}}})


def configuration(schema: str = SCHEMA, collection: str = "users", **more: Any) -> dict[str, Any]:
    return {"ValidatorsPerCollection": {collection: {"Schema": schema, **more}}}


def user(n: int, **more: Any) -> dict[str, Any]:
    return {"n": n, **more, "@metadata": {"@collection": "Users"}}


def put(n: int, id: str = "users/1", **more: Any) -> dict[str, Any]:
    return {"Type": "PUT", "Id": id, "Document": user(n, **more)}


def patch(script: str, id: str = "users/1", **values: Any) -> dict[str, Any]:
    return {"Type": "PATCH", "Id": id, "Patch": {"Script": script, "Values": values}}


def batch(*commands: dict[str, Any], **more: Any) -> tuple[str, str, Any]:
    """A request with these commands after a put that fits."""
    return "POST", "/bulk_docs", {"Commands": [put(0, "users/beside"), *commands], **more}


LONG = "x" * 600_000
# For each writer, the request that gives users/1 a number.
WRITERS = {
    "put": lambda n: ("PUT", "/docs?id=users/1", user(n)),
    "put of a medium document": lambda n: ("PUT", "/docs?id=users/1", user(n, text=LONG[:300_000])),
    "put of a large document": lambda n: ("PUT", "/docs?id=users/1", user(n, text=LONG)),
    "plain batch": lambda n: batch(put(n)),
    "large batch": lambda n: batch(*(put(0, f"users/x{at}", text=LONG[:100_000]) for at in range(6)), put(n)),
    "general batch": lambda n: batch(put(n) | {"ForceRevisionCreationStrategy": "Before"}),
    "cluster-wide batch": lambda n: (
        "POST",
        "/bulk_docs?disableAtomicDocumentWrites=true",
        batch(put(n), TransactionMode="ClusterWide")[2],
    ),
    "native patch": lambda n: batch(patch("this.n = args.n", n=n)),
    "native patch after one elsewhere": lambda n: batch(
        patch("this.n = args.n", "others/1", n=n), patch("this.n = args.n", n=n)
    ),
    "script patch": lambda n: batch(patch("this.n = [args.n].map(x => x)[0]", n=n)),
    "patch of one document": lambda n: ("PATCH", "/docs?id=users/1", {"Patch": {"Script": f"this.n = {n}"}}),
    "JSON patch": lambda n: batch(
        {"Type": "JsonPatch", "Id": "users/1", "JsonPatch": {"Operations": [{"op": "add", "path": "/n", "value": n}]}}
    ),
    "put() in a script": lambda n: batch(patch(f"put('users/1', {json.dumps(user(n))})", "users/beside")),
    "bulk insert": lambda n: ("POST", f"/bulk_insert?id={n}", [put(n)]),
}


@pytest.fixture
def in_shop(run, open_api):
    async def main(steps: Any) -> None:
        async with open_api() as api:
            await steps(Shop(api))

    return lambda steps: run(main(steps))


async def ended(shop: Shop, method: str, path: str, body: Any) -> dict[str, Any]:
    """Start an operation, and return its last state."""
    started = await shop.ask(method, path, body)
    while (state := await shop.ask("GET", f"/operations/state?id={started['OperationId']}"))["Status"] == "InProgress":
        await asyncio.sleep(0.01)
    return state


@pytest.mark.parametrize("schema", [SCHEMA, LOOKAHEAD], ids=["in the server", "in a child"])
def test_every_writer_is_bound(in_shop, schema: str) -> None:
    async def steps(shop: Shop) -> None:
        await shop.ask("POST", CONFIGURE, configuration(schema))
        database = shop.api.server.databases.look_up("db")[0].database
        for name, request in WRITERS.items():
            await shop.put("users/1", 1)
            await shop.put("others/1", 1, collection="Others")
            etag = database.last_etag
            method, path, body = request(11)
            refused = await shop.api.call(method, DB + path, body)
            assert refused.status >= 400, name
            for words in ("document 'users/1'", "at 'n'", "#/properties/n/maximum"):
                assert words in json.loads(refused.body)["Message"], name
            assert database.last_etag == etag, name
            method, path, body = request(10)
            assert (await shop.api.call(method, DB + path, body)).status < 300, name
            assert (await shop.get("users/1"))["n"] == 10, name
        for script in ("this.n = 11", "put('users/2', { n: 11, '@metadata': { '@collection': 'Users' } })"):
            state = await ended(shop, "PATCH", "/queries", {"Query": {"Query": f"from Users update {{ {script} }}"}})
            assert state["Result"]["Type"].endswith(".SchemaValidationException")

    in_shop(steps)


def test_a_refused_patch_does_not_take_others_with_it(in_shop) -> None:
    async def steps(shop: Shop) -> None:
        await shop.ask("POST", CONFIGURE, configuration())
        await shop.put("users/1", 0)
        body = {"Commands": [patch("this.n += 1")]}
        answers = await asyncio.gather(*(shop.api.call("POST", f"{DB}/bulk_docs", body) for _ in range(15)))
        assert sorted(answer.status for answer in answers) == [201] * 10 + [400] * 5
        assert (await shop.get("users/1"))["n"] == 10

    in_shop(steps)


def test_other_collections_and_large_documents_do_not_reach_the_validator(in_shop, monkeypatch) -> None:
    """The first keep their native patches, and the second go to the child."""

    async def steps(shop: Shop) -> None:
        await shop.ask("POST", CONFIGURE, configuration())
        monkeypatch.delattr(Schema, "violations")
        monkeypatch.delattr("pynori.documents.prepare.Preparer.submit")
        await shop.put("others/1", 11, collection="Others")
        await shop.batch(patch("this.n += args.n", "others/1", n=1))
        await shop.batch(put(1, text=LONG))

    in_shop(steps)


def test_a_stored_document_that_does_not_fit_keeps_working(in_shop) -> None:
    """Its extensions change, time rules and indexes go on, and only a revert to such a version is refused."""

    async def steps(shop: Shop) -> None:
        await shop.configure(Users={})
        old = await shop.put("users/1", 11)
        for id, due in (("refreshed", "@refresh"), ("archived", "@archive-at")):
            metadata = {"@collection": "Users", due: "2020-01-01T00:00:00.0000000Z"}
            await shop.ask("PUT", f"/docs?id={id}", {"n": 11, "@metadata": metadata}, 201)
        definitions = {name: {"Schema": SCHEMA} for name in ("Users", "Totals")}
        await shop.ask("POST", CONFIGURE, {"ValidatorsPerCollection": definitions})
        await shop.attach("users/1", "a")
        await shop.increment("users/1", "likes", 1)
        await shop.batch(patch("incrementCounter(this, 'likes', 1); timeseries(this, 'T').append(new Date(), [1])"))
        await shop.batch(patch("this.n = args.n", n=11))
        await shop.ask("POST", "/admin/refresh/config", {"RefreshFrequencyInSec": 1})
        await shop.ask("POST", "/admin/data-archival/config", {"ArchiveFrequencyInSec": 1})
        index = {
            "Name": "Totals",
            "Maps": ["from u in docs.Users select new { u.n, Count = 1 }"],
            "Reduce": "from r in results group r by r.n into g select new { n = g.Key, Count = g.Sum(x => x.Count) }",
            "OutputReduceToCollection": "Totals",
        }
        await shop.ask("PUT", "/admin/indexes", {"Indexes": [index]}, 201)
        database = shop.api.server.databases.look_up("db")[0].database
        await until(lambda: b"@refresh" not in database.get("refreshed").json)
        await until(lambda: b"@archived" in database.get("archived").json)
        await until(lambda: "Totals" in database.collections())

        fitting = await shop.put("users/1", 1)
        await shop.attach("users/1", "b")
        await shop.ask("POST", "/revisions/revert/docs", {"IdToChangeVector": {"users/1": old["@change-vector"]}}, 400)
        state = await ended(shop, "POST", "/revisions/revert", {"Time": old["@last-modified"]})
        assert "does not fit" in state["Result"]["Warnings"]["users/1"]
        await shop.ask("POST", "/revisions/revert/docs", {"IdToChangeVector": {"users/1": fitting["@change-vector"]}})
        assert len((await shop.get("users/1"))["@metadata"]["@attachments"]) == 1

    in_shop(steps)


def test_what_was_accepted_elsewhere_is_never_refused(in_shop) -> None:
    """Replicated versions, the resolution of their conflict, and an agreed cluster-wide put."""

    async def steps(shop: Shop) -> None:
        await shop.api.json("PUT", "/admin/databases?name=free", {"DatabaseName": "free"}, 201)
        await shop.ask("POST", CONFIGURE, configuration())
        await shop.put("users/1", 1)
        free, database = (shop.api.server.databases.look_up(name)[0].database for name in ("free", "db"))
        body = json.dumps(user(11)).encode()
        for id in ("users/1", "users/2"):
            await free.put(id, body)
        await database.apply(free.outgoing(0, "", 100, 1_000_000).frame, free.id, 2, "")
        await database.resolve("users/1", body, [version.change_vector for version in database.conflicts("users/1")])
        agreed = database.batch()
        agreed.put("users/3", body, source_change_vector=f"RAFT:9-{free.id}", exact=True)
        await database.submit_accepted(agreed)
        assert [(await shop.get(f"users/{number}"))["n"] for number in (1, 2, 3)] == [11, 11, 11]

    in_shop(steps)


def test_the_report_has_limits_and_can_be_continued(in_shop) -> None:
    async def steps(shop: Shop) -> None:
        await shop.batch(*(put(11 if number % 100 == 0 else 1, f"users/{number}") for number in range(1, 1_501)))

        async def report(**order: Any) -> tuple[int, int, list[str], int]:
            order = {"SchemaDefinition": SCHEMA, "Collection": "users", **order}
            result = (await ended(shop, "POST", "/schema-validation/validate", order))["Result"]
            return result["ValidatedCount"], result["ErrorCount"], list(result["Errors"]), result["LastEtag"]

        assert await report(MaxErrorMessages=2) == (1_500, 15, ["users/100", "users/200"], 1_500)
        assert await report(MaxDocumentsToValidate=101, StartEtag=200) == (101, 2, ["users/200", "users/300"], 300)
        assert await report(Collection="None", StartEtag=7) == (0, 0, [], 7)
        for wrong in ({"SchemaDefinition": "{"}, {"Collection": None}, {"MaxDocumentsToValidate": 0}):
            order = {"SchemaDefinition": SCHEMA, "Collection": "Users", **wrong}
            await shop.ask("POST", "/schema-validation/validate", order, 400)

    in_shop(steps)


def test_the_configuration_is_checked_and_can_be_disabled(in_shop) -> None:
    async def steps(shop: Shop) -> None:
        await shop.ask("GET", "/schema-validation/config", status=404)
        for wrong in (
            configuration("{"),
            configuration(""),
            configuration(collection="@hilo"),
            configuration(collection="a\n"),
            configuration(LastModifiedTime="yesterday"),
            {"ValidatorsPerCollection": {"a": {"Schema": "{}"}, "A": {"Schema": "{}"}}},
            {"ValidatorsPerCollection": []},
        ):
            await shop.ask("POST", CONFIGURE, wrong, 400)
            await shop.api.json("PUT", "/admin/databases", {"DatabaseName": "new", "SchemaValidation": wrong}, 400)
        await shop.ask("POST", CONFIGURE, {"Disabled": False, "Validators": {}}, 400)
        await shop.ask("POST", CONFIGURE, {"Disabled": False, "ValidatorsPerCollection": None}, 400)
        for disabled in (configuration(Disabled=True), configuration() | {"Disabled": True}, {}):
            await shop.ask("POST", CONFIGURE, configuration())
            await shop.ask("POST", CONFIGURE, disabled)
            await shop.put("users/1", 11)
        await shop.api.json(
            "PUT", "/admin/databases", {"DatabaseName": "new", "SchemaValidation": configuration()}, 201
        )
        await shop.api.json("PUT", "/databases/new/docs?id=users/1", user(11), 400)

    in_shop(steps)


@pytest.mark.parametrize("stored", ["text", {"ValidatorsPerCollection": 1}, configuration("{")])
def test_a_record_with_an_unchecked_field_opens_and_can_be_repaired(run, open_api, tmp_path, stored) -> None:
    async def main() -> None:
        async with open_api(data_dir=tmp_path) as api:
            shop, databases = Shop(api), api.server.databases
            await api.server.state.records.update("db", lambda record: record.update(SchemaValidation=stored))
            for is_disabled in (True, False):
                await databases.set_disabled("db", is_disabled)
            await shop.put("users/1", 11)
            assert "a schema is not enforced" in str(databases.look_up("db")[0].problems())
            await shop.ask("POST", CONFIGURE, configuration() | {"OnlyCollection": "Users"})
            await shop.ask("PUT", "/docs?id=users/1", user(11), 400)

    run(main())


def test_a_backup_restored_to_a_server_keeps_schemas_and_documents_that_do_not_fit(in_shop, tmp_path) -> None:
    async def steps(shop: Shop) -> None:
        await shop.batch(put(11))
        await shop.ask("POST", CONFIGURE, configuration())
        await back_up(shop.api, tmp_path / "backups", DB.rpartition("/")[2])
        await restore(shop.api, tmp_path / "backups", "restored")
        assert (await shop.api.json("GET", "/databases/restored/docs?id=users/1"))["Results"][0]["n"] == 11
        refusal = await shop.api.json("PUT", "/databases/restored/docs?id=users/2", user(11), 400)
        assert refusal["SchemaPath"] == "#/properties/n/maximum"

    in_shop(steps)
