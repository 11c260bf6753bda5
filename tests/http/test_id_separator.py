"""`IdentityPartsSeparator` applies wherever the server completes an id, and no document overwrites another."""

import json
import re
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest

from pynori.limits import LOOP_BODY_SIZE_BYTES_MAX

DATABASE = "/databases/db"
OWN = DATABASE + "/admin/configuration/client"
SERVER_WIDE = "/admin/configuration/client"
BULK = DATABASE + "/bulk_docs"
COLON = {"IdentityPartsSeparator": ":"}
DOCUMENT = {"@metadata": {"@collection": "Things"}}


def put(id: str, **fields: Any) -> dict[str, Any]:
    return {"Type": "PUT", "Id": id, "ChangeVector": None, "Document": DOCUMENT | fields}


def patch(id: str, script: str) -> dict[str, Any]:
    return {"Type": "PATCH", "Id": id, "Patch": {"Script": script}}


async def save(api: Any, *commands: dict[str, Any]) -> list[dict[str, Any]]:
    return (await api.json("POST", BULK, {"Commands": commands}, 201))["Results"]


async def ids_from(api: Any, prefix: str) -> list[str]:
    documents = (await api.json("GET", f"{DATABASE}/docs?metadataOnly=true&startsWith={quote(prefix)}"))["Results"]
    return [document["@metadata"]["@id"] for document in documents]


async def separator_of(api: Any, database: str = "db") -> str:
    """Return the character that a new identity gets before its number."""
    return (await api.json("PUT", f"/databases/{database}/docs?id=x|", DOCUMENT, 201))["Id"][1]


async def write_in_every_way(api: Any, prefix: str, **fields: str) -> int:
    """Store documents under an id that ends in a separator, and return how many."""
    large = "x" * LOOP_BODY_SIZE_BYTES_MAX
    script = f"put({json.dumps(prefix)}, {json.dumps(DOCUMENT)}); this.n = Math.random();"
    only_if_new = {"Commands": [put(prefix) | {"ChangeVector": ""}]}
    writes = [
        ("PUT", f"/docs?id={quote(prefix)}", DOCUMENT),
        ("PUT", f"/docs?id={quote(prefix)}", DOCUMENT | {"text": large}),
        ("POST", "/bulk_docs", {"Commands": [put(prefix)]}),
        ("POST", "/bulk_docs", only_if_new),
        ("POST", "/bulk_docs", {"Commands": [put(prefix, text=large)]}),
        ("POST", "/bulk_docs", {"TransactionMode": "SingleNode", "Commands": [put(prefix)]}),
        ("POST", "/bulk_docs", {"Commands": [put(prefix), put("other|")]}),
        ("POST", "/bulk_docs", {"Commands": [put(prefix), patch("host", "this.n = Math.random();")]}),
        ("POST", "/bulk_docs", {"Commands": [patch("host", script)]}),
        ("PATCH", "/docs?id=host", {"Patch": {"Script": script}}),
        ("POST", "/bulk_insert?id=0", [put(prefix)]),
    ]
    await save(api, put("host"))
    for method, path, body in writes * 2:
        response = await api.call(method, DATABASE + path, body, **fields)
        is_duplicate = fields and response.status == 409 and body == only_if_new
        assert response.status in (200, 201) or is_duplicate, (path, response)
    return 2 * len(writes)


@pytest.mark.parametrize("separator", [":", "→"])
def test_separator_and_slash_get_a_number_in_every_write(run, open_api, separator: str) -> None:
    async def main() -> None:
        async with open_api() as api:
            await api.json("PUT", OWN, {"IdentityPartsSeparator": separator}, 204)
            for prefix in (f"y{separator}", "y/"):
                count = await write_in_every_way(api, prefix)
                ids = await ids_from(api, prefix)
                assert len(ids) == count
                assert all(re.fullmatch(prefix + r"\d{19}-A", id) for id in ids)
            assert await ids_from(api, "other") == [f"other{separator}{number}" for number in (1, 2, 3, 4)]
            hilo = DATABASE + "/hilo/next?tag=y"
            assert (await api.json("GET", hilo))["Prefix"] == f"y{separator}"
            assert (await api.json("GET", hilo + "&identityPartsSeparator=-"))["Prefix"] == "y-"

    run(main())


def test_request_with_literal_ids_completes_only_a_slash_and_the_puts_of_scripts(run, open_api) -> None:
    async def main() -> None:
        async with open_api() as api:
            await api.json("PUT", OWN, COLON, 204)
            await write_in_every_way(api, "y:", pynori_literal_ids="true")
            literal, *put_by_scripts = await ids_from(api, "y:")
            assert (literal, len(put_by_scripts)) == ("y:", 4)
            count = await write_in_every_way(api, "y/", pynori_literal_ids="true")
            assert len(await ids_from(api, "y/")) == count

    run(main())


def test_a_script_that_puts_its_own_document_keeps_the_id(run, open_api) -> None:
    async def main() -> None:
        async with open_api() as api:
            await save(api, put("y:"))
            await api.json("PUT", OWN, COLON, 204)
            await save(api, patch("y:", "del(id(this)); put(id(this), {'@metadata': {'@collection': 'Others'}})"))
            (stored,) = (await api.json("GET", DATABASE + "/docs?startsWith=y"))["Results"]
            assert (stored["@metadata"]["@id"], stored["@metadata"]["@collection"]) == ("y:", "Others")

    run(main())


@pytest.mark.parametrize(
    ("server_wide", "has_documents", "expected"), [(None, False, "-"), (None, True, "/"), (":", False, ":")]
)
def test_only_a_new_database_takes_the_separator_of_a_dump(run, open_api, server_wide, has_documents, expected) -> None:
    async def main() -> None:
        async with open_api() as api:
            await api.json("PUT", SERVER_WIDE, {"IdentityPartsSeparator": server_wide}, 204)
            if has_documents:
                await save(api, put("a"))
            dump = {"BuildVersion": 72, "DatabaseRecord": {"Client": {"IdentityPartsSeparator": "-"}}}
            response = await api.call("POST", DATABASE + "/smuggler/import", dump)
            assert (b"already uses" in response.body) == (expected != "-"), response
            assert await separator_of(api) == expected

    run(main())


def test_rows_keep_their_ids_except_in_the_csv_import_of_ravendb(run, open_api) -> None:
    async def main() -> None:
        async with open_api() as api:
            await api.json("PUT", OWN, COLON, 204)
            table = b"@id,n\r\nrows/y:,1\r\nrows/y:,2\r\n"
            await api.json("POST", DATABASE + "/import?collection=Rows&name=a.csv", b"@id,n\r\nrows/y:,1\r\n")
            assert await ids_from(api, "rows/y:") == ["rows/y:"]
            form = b'--b\r\nContent-Disposition: form-data; name="file"; filename="a.csv"\r\n\r\n%b\r\n--b--\r\n'
            path = DATABASE + "/smuggler/import/csv?collection=Rows"
            await api.json("POST", path, form % table, content_type="multipart/form-data; boundary=b")
            assert len(await ids_from(api, "rows/y:")) == 3

    run(main())


def test_cluster_wide_transaction_numbers_identities_and_refuses_a_prefix(run, open_api) -> None:
    async def main() -> None:
        async with open_api() as api:
            await api.json("PUT", OWN, COLON, 204)
            batch = {"TransactionMode": "ClusterWide", "Commands": [put("x|"), put("x|")]}
            await api.json("POST", BULK + "?raft-request-id=first", batch, 201)
            assert await ids_from(api, "x") == ["x:1", "x:2"]
            refusal = await api.json("POST", BULK, batch | {"Commands": [put("y:")]}, 400)
            assert "cannot end with '|' or ':'" in refusal["Message"]

    run(main())


def test_stored_id_that_ends_in_the_separator_can_be_changed_and_deleted(run, open_api) -> None:
    async def main() -> None:
        async with open_api() as api:
            (stored,) = await save(api, put("y:", n=0))
            await api.json("PUT", OWN, COLON, 204)
            await save(api, put("y:", n=1) | {"ChangeVector": stored["@change-vector"]})
            await save(api, patch("y:", "this.n += 1;"))
            await save(api, patch("y:", "this.n += [1].map(n => n)[0];"), patch("y:", "this.n += 1;"))
            (document,) = (await api.json("GET", DATABASE + "/docs?startsWith=y"))["Results"]
            assert (document["@metadata"]["@id"], document["n"]) == ("y:", 4)
            await save(api, {"Type": "DELETE", "Id": "y:"})
            assert await ids_from(api, "y") == []

    run(main())


def test_own_separator_precedes_the_servers_also_after_a_restart(run, open_api, tmp_path: Path) -> None:
    async def main() -> None:
        async with open_api(data_dir=tmp_path) as api:
            assert await separator_of(api) == "/"
            await api.json("PUT", SERVER_WIDE, {"IdentityPartsSeparator": "-"}, 204)
            assert await separator_of(api) == "-"
            for own, expected in ((COLON, ":"), (COLON | {"Disabled": True}, "-"), ({"Etag": 0}, "-"), (b"null", "-")):
                await api.json("PUT", OWN, own, 204)
                assert await separator_of(api) == expected
            await api.json("PUT", "/admin/databases", {"DatabaseName": "own", "Client": COLON}, 201)
            assert await separator_of(api, "own") == ":"
            await api.json("DELETE", "/admin/databases", {"DatabaseNames": ["db"], "HardDelete": True})
        async with open_api(data_dir=tmp_path) as api:
            assert [await separator_of(api), await separator_of(api, "own")] == ["-", ":"]
            await api.json("PUT", SERVER_WIDE, {"IdentityPartsSeparator": "-", "Disabled": True}, 204)
            assert await separator_of(api) == "/"

    run(main())


def test_invalid_separator_is_refused_and_a_stored_one_is_ignored(run, open_api) -> None:
    async def main() -> None:
        async with open_api() as api:
            for separator in ("|", "", "::", "\n", "😀"):
                client = {"IdentityPartsSeparator": separator}
                record = {"DatabaseName": "new", "Client": client}
                for path, body in ((OWN, client), (SERVER_WIDE, client), ("/admin/databases", record)):
                    refusal = json.loads((await api.call("PUT", path, body)).body)
                    if separator == "|":
                        assert refusal["Type"] == "System.InvalidOperationException"
                        assert refusal["Message"] == "Cannot set identity parts separator to '|'."
                    else:
                        assert "'IdentityPartsSeparator' must be one character" in refusal["Message"]
                await api.server.state.client_configuration.put("db", client)  # as earlier releases did
                assert await separator_of(api) == "/"

    run(main())
