"""The usual writes of the Python client need neither a task nor the general parser on the server."""

import msgspec

from pynori.documents.edits import Edit, Plan
from pynori.http.connection.protocol import Connection
from pynori.http.handlers import batches
from tests.http.test_request_ids import new_id

PUT = b'{"Type":"PUT","Id":"a","Document":{"n":1}}'
CHECKS = b'{"Type":"BatchTrackChanges","TrackedEntities":{"b":""}}'


def test_a_write_with_a_request_id_needs_a_task_only_when_it_is_repeated(run, open_api, monkeypatch) -> None:
    edit = Edit("", msgspec.Raw(msgspec.json.encode(Plan(set={"n": ("value", 2)}))), ids=["a"])
    writes = [
        ("bulk_docs", b'{"Commands":[%b]}' % PUT, b"A:1-"),
        ("bulk_docs", b'{"Commands":[%b,%b]}' % (CHECKS, PUT), b"A:2-"),
        ("bulk_docs/edit", msgspec.json.encode(edit), b"A:3-"),
    ]

    async def main() -> None:
        async with open_api() as api:
            for route, body, version in writes:
                target = f"/databases/db/{route}?requestId={await new_id(api)}"
                with monkeypatch.context() as patched:
                    patched.setattr(Connection, "follow", None)
                    patched.setattr(batches, "parse", None)
                    patched.setattr(api.server.databases.find("db").database.cold_reads, "are_likely", False)
                    first = await api.call("POST", target, body)
                assert version in first.body
                assert (await api.call("POST", target, body)).body == first.body

    run(main())
