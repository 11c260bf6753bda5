"""Parameters and settings of the official clients that change a result take effect, or are refused."""

from typing import Any

DATABASE = "/databases/db"
SETTINGS = DATABASE + "/admin/configuration/settings"
RECORD = "/admin/databases?name=db"
ARCHIVED = "ArchivedDataProcessingBehavior"


def cluster_wide_put(id: str, seen: str | None) -> dict[str, Any]:
    put = {"Type": "PUT", "Id": id, "OriginalChangeVector": seen, "Document": {}}
    return {"TransactionMode": "ClusterWide", "Commands": [put]}


def test_dynamic_distribution_is_enabled_by_the_parameter_of_either_client(run, open_api) -> None:
    async def main() -> None:
        async with open_api() as api:
            for parameter in ("enable=True", "enable=False", "enabled=true", "enabled=false"):
                await api.json("POST", f"/admin/databases/dynamic-node-distribution?name=db&{parameter}")
                topology = (await api.json("GET", RECORD))["Topology"]
                assert topology["DynamicNodesDistribution"] == parameter.endswith("rue")

    run(main())


def test_cluster_wide_session_can_create_a_document_that_an_ordinary_one_deleted(run, open_api, monkeypatch) -> None:
    async def main() -> None:
        async with open_api() as api:
            await api.json("PUT", SETTINGS, {"Replication.Consistency": "Eventual"}, 204)
            bulk, load = DATABASE + "/bulk_docs", DATABASE + "/docs?txMode=ClusterWide&id=u/1"
            await api.json("GET", load, status=404)
            await api.json("POST", bulk, cluster_wide_put("u/1", None), 201)
            assert "CompareExchangeValueIncludes" not in await api.json("GET", load)
            await api.json("DELETE", DATABASE + "/docs?id=u/1", status=204)
            await api.json("GET", DATABASE + "/docs?id=u/1", status=404)
            await api.json("POST", bulk, cluster_wide_put("u/1", None), 409)

            with monkeypatch.context() as patched:  # as on a node that has yet to apply the transaction
                patched.setattr(api.server.databases.find("db").transactions, "_applied", 0)
                await api.json("GET", load, status=404)

            guards = (await api.json("GET", f"{load}&id=u/2&id={'x' * 510}"))["CompareExchangeValueIncludes"]
            assert list(guards) == ["rvn-atomic/u/1"]
            again = cluster_wide_put("u/1", guards["rvn-atomic/u/1"]["ChangeVector"])
            await api.json("POST", bulk, again, 201)
            await api.json("POST", bulk, again, 409)

    run(main())


def test_database_gives_the_rule_for_archived_documents_where_a_definition_has_none(run, open_api) -> None:
    async def main() -> None:
        async with open_api() as api:
            settings = {f"Indexing.Static.{ARCHIVED}": "IncludeArchived", f"Subscriptions.{ARCHIVED}": "archivedonly"}
            await api.json("PUT", SETTINGS, settings, 204)
            for name, fields, rule in (
                ("Plain", {ARCHIVED: None}, "IncludeArchived"),
                ("Stated", {ARCHIVED: "ExcludeArchived"}, "ExcludeArchived"),
                ("Configured", {"Configuration": {f"Indexing.Static.{ARCHIVED}": "ArchivedOnly"}}, "ArchivedOnly"),
            ):
                index = {"Name": name, "Maps": ["from u in docs.Users select new { u.Name }"], **fields}
                await api.json("PUT", DATABASE + "/admin/indexes", {"Indexes": [index]}, 201)
                assert (await api.json("GET", RECORD))["Indexes"][name].get(ARCHIVED) == rule
            for name, stated, rule in (("plain", None, "ArchivedOnly"), ("own", "ExcludeArchived", "ExcludeArchived")):
                options = {"Name": name, "Query": "from Users", ARCHIVED: stated}
                await api.json("PUT", DATABASE + "/subscriptions", options, 201)
                assert (await api.json("GET", f"{DATABASE}/subscriptions/state?name={name}"))[ARCHIVED] == rule

    run(main())


def test_index_keeps_its_rule_and_its_entries_when_it_is_read_and_deployed_again(run, open_api) -> None:
    async def main() -> None:
        async with open_api() as api:
            maps = {"Maps": ["from u in docs.Users select new { u.Name }"]}
            earlier = [{"Name": "Open", **maps}, {"Name": "Locked", "LockMode": "LockedError", **maps}]
            await api.json("PUT", DATABASE + "/admin/indexes", {"Indexes": earlier}, 201)
            indexes = api.server.databases.look_up("db")[0].indexes
            built = indexes.all()
            await api.json("PUT", SETTINGS, {f"Indexing.Static.{ARCHIVED}": "IncludeArchived"}, 204)
            edited = await api.json("GET", DATABASE + "/definition?kind=index&name=Open")
            assert edited["Definition"][ARCHIVED] == "ExcludeArchived"
            for _ in range(2):
                shown = (await api.json("GET", DATABASE + "/indexes"))["Results"]
                assert [each[ARCHIVED] for each in shown] == ["ExcludeArchived"] * 2
                await api.json("PUT", DATABASE + "/admin/indexes", {"Indexes": shown}, 201)
                assert indexes.all() == built

    run(main())


def test_indexes_in_the_record_of_a_new_database_get_its_rule(run, open_api) -> None:
    async def main() -> None:
        async with open_api() as api:
            maps = {"Maps": ["from u in docs.Users select new { u.Name }"]}
            record = {
                "DatabaseName": "new",
                "Settings": {f"Indexing.Static.{ARCHIVED}": "IncludeArchived"},
                "Indexes": {"Plain": maps, "Stated": maps | {ARCHIVED: "ExcludeArchived"}},
            }
            await api.json("PUT", "/admin/databases", record, 201)
            stored = (await api.json("GET", "/admin/databases?name=new"))["Indexes"]
            assert (stored["Plain"][ARCHIVED], stored["Stated"][ARCHIVED]) == ("IncludeArchived", "ExcludeArchived")

    run(main())


def test_misleading_setting_is_refused_unless_it_is_stored_already(run, open_api) -> None:
    async def main() -> None:
        async with open_api() as api:
            for name, default, value in (
                (f"Indexing.Auto.{ARCHIVED}", "ExcludeArchived", "IncludeArchived"),
                ("Indexing.Static.RequireAdminToDeployJavaScriptIndexes", "false", "True"),
            ):
                await api.json("PUT", SETTINGS, {name: default}, 204)
                assert name in (await api.json("PUT", SETTINGS, {name: value}, 400))["Message"]
                await api.json("PUT", "/admin/databases", {"DatabaseName": "new", "Settings": {name: value}}, 400)
                stored = {name: value}
                await api.server.state.records.update("db", lambda record, own=stored: record.update(Settings=own))
                await api.json("PUT", SETTINGS, stored, 204)

    run(main())


def test_update_of_a_record_does_not_drop_what_it_adds(run, open_api) -> None:
    async def main() -> None:
        async with open_api() as api:
            given = {"DatabaseName": "new", "Revisions": {"Collections": {"A": {}}}, "Client": {"Disabled": False}}
            await api.json("PUT", "/admin/databases", given, 201)
            record = await api.json("GET", "/admin/databases?name=new")
            collections = record["Revisions"]["Collections"] | {"B": {"Disabled": False}}
            for field, value in (
                ("Revisions", record["Revisions"] | {"Collections": collections}),
                ("Client", record["Client"] | {"IdentityPartsSeparator": ":"}),
                ("GenAis", [{"Name": "task"}]),
                ("SchemaValidation", {"ValidatorsPerCollection": {"A": {"Schema": "{}"}}}),
            ):
                refusal = await api.json("PUT", "/admin/databases", record | {field: value}, 400, etag=record["Etag"])
                assert f"another '{field}'" in refusal["Message"]
            await api.json("PUT", "/admin/databases", record | {"GenAis": []}, 201, etag=record["Etag"])

    run(main())


def capitalized(value: Any) -> Any:
    """Return a value as the Node.js client sends it back: each key begins with a capital."""
    if isinstance(value, dict):
        return {key[:1].upper() + key[1:]: capitalized(each) for key, each in value.items()}
    return list(map(capitalized, value)) if isinstance(value, list) else value


def test_update_of_a_record_accepts_names_in_another_case(run, open_api) -> None:
    async def main() -> None:
        async with open_api() as api:
            names = ("users", "API", "default", "collections")
            given = {
                "DatabaseName": "new",
                "Revisions": {"Collections": {name: {"Disabled": False} for name in names}},
                "ConflictSolverConfig": {"ResolveByCollection": {name: {"Script": "return null"} for name in names}},
                "TimeSeries": {"Collections": {"users": {"Policies": []}}, "NamedValues": {"users": {"pulse": ["a"]}}},
                "SchemaValidation": {"ValidatorsPerCollection": {"users": {"Schema": "{}"}}},
                "Indexes": {"byName": {"Maps": ["from u in docs.Users select new { u.Name }"]}},
            }
            await api.json("PUT", "/admin/databases", given, 201)
            record = await api.json("GET", "/admin/databases?name=new")
            changed = capitalized(record) | {"Settings": {"a": "b"}}
            await api.json("PUT", "/admin/databases", changed, 201, etag=record["Etag"])
            stored = await api.json("GET", "/admin/databases?name=new")
            assert (stored["Settings"], stored["Revisions"]) == ({"a": "b"}, record["Revisions"])

    run(main())
