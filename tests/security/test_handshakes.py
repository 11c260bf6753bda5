"""A secured server over real sockets, by `ssl` and by pyOpenSSL: what it takes, and what it turns away."""

import json
import random

import pytest
import uvloop

from pynori.security import sessions
from tests.secured import Certificates, secured_server


@pytest.fixture(params=["ssl", "pyOpenSSL"], autouse=True)
def library(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "pyOpenSSL":
        monkeypatch.setattr(sessions, "_openssl", lambda: None)


def test_documents_of_all_sizes_travel_whole(certificates: Certificates) -> None:
    """Sizes around a record and a piece, and one that fills the socket."""

    async def main() -> None:
        async with secured_server(certificates) as node:
            assert (await node.call("PUT", "/admin/databases?name=db", {"DatabaseName": "db"}))[0] == 201
            for size in (1, 8_192, 32_768, 4_000_000):
                text = random.Random(size).randbytes(size).hex()
                assert (await node.call("PUT", "/databases/db/docs?id=a", {"Text": text}))[0] == 201
                _, body = await node.call("GET", "/databases/db/docs?id=a")
                assert json.loads(body)["Results"][0]["Text"] == text

    uvloop.run(main())
