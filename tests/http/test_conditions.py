"""`If-Match` and `If-None-Match` take `*` and lists of etags (RFC 9110, 13.1)."""

import asyncio
from collections.abc import Callable

import pytest

from tests.http.conftest import Api, opened_api

DB = "/databases/db"
OTHER = '"A:9-AAAAAAAAAAAAAAAAAAAAAA, B:1-BAAAAAAAAAAAAAAAAAAAAA"'


async def filled(api: Api) -> None:
    await api.json("PUT", f"{DB}/docs?id=a", {"n": 0, "@metadata": {"@collection": "As"}}, 201)
    await api.json("PUT", f"{DB}/attachments?id=a&name=f", b"bytes", 201)
    entries = {"Name": "T", "Appends": [{"Timestamp": "2020-01-01T00:00:00Z", "Values": [1]}]}
    await api.json("POST", f"{DB}/timeseries?docId=a", entries, 204)


def test_reads(run: Callable) -> None:
    async def main() -> None:
        async with opened_api() as api:
            await filled(api)
            targets = "docs?id=a docs?startsWith=a attachments?id=a&name=f timeseries?docId=a&name=T"
            targets += " queries?query=from+As collections/docs?name=As"
            for method, target in [("HEAD", "docs?id=a"), *(("GET", each) for each in targets.split())]:
                etag = (await api.call(method, f"{DB}/{target}")).fields["etag"]
                for given, status in (
                    (f"{OTHER}, {etag}", 304), (f"W/{etag},{OTHER}", 304), ("*", 304), (f'{OTHER}, "x"', 200),
                ):  # fmt: skip
                    assert (await api.call(method, f"{DB}/{target}", if_none_match=given)).status == status, target
            assert (await api.call("GET", f"{DB}/docs?id=none", if_none_match="*")).status == 404

    run(main())


@pytest.mark.parametrize(
    ("method", "target", "body", "done"),
    [
        ("PUT", "docs?id=", {"@metadata": {"@collection": "As"}}, 201),
        ("PATCH", "docs?id=", {"Patch": {"Script": "this.n++"}}, 200),
        ("PATCH", "json-patch?id=", {"Operations": [{"op": "add", "path": "/m", "value": 1}]}, 200),
        ("DELETE", "docs?id=", None, 204),
        ("PUT", "attachments?name=f&id=", b"other", 201),
        ("DELETE", "attachments?name=f&id=", None, 204),
    ],
)
def test_writes(method: str, target: str, body: object, done: int, run: Callable) -> None:
    async def main() -> None:
        async with opened_api() as api:

            async def status(id: str, **fields: str) -> int:
                return (await api.call(method, f"{DB}/{target}{id}", body, **fields)).status

            await filled(api)
            etag = (await api.call("GET", f"{DB}/{target.replace('json-patch', 'docs')}a")).fields["etag"]
            assert await status("none", if_match="*") == await status("a", if_match=f'{OTHER}, "x"') == 412
            assert await status("a", if_none_match=f"{OTHER}, {etag}") == await status("a", if_none_match="*") == 412
            assert await status("a", if_match=OTHER) == 409
            assert await status("a", if_match=f"{OTHER}, {etag}") == done
            await filled(api)
            assert await status("a", if_none_match=OTHER) == done
            await filled(api)
            assert await status("a", if_match="*") == done

    run(main())


def test_writers_that_expect_any_version_do_not_fail_each_other(run: Callable) -> None:
    async def main() -> None:
        async with opened_api() as api:
            await filled(api)
            patch = {"Patch": {"Script": "this.n++"}}
            await asyncio.gather(*(api.json("PATCH", f"{DB}/docs?id=a", patch, if_match="*") for _ in range(10)))
            assert (await api.json("GET", f"{DB}/docs?id=a"))["Results"][0]["n"] == 10

    run(main())
