"""What an index holds is shown with RavenDB's names, and a query reports all the time that it took."""

from __future__ import annotations

import asyncio

from tests.queries.conftest import Desk
from tests.queries.helpers import Run
from tests.waiting import until


def test_an_entry_names_its_document_or_its_group(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        for id, city in (("U/1", "Bern"), ("U/2", "Bern"), ("U/3", "Rome")):
            await desk.put(id, "U", City=city)
        asked = {"flags": "debug=entries", "WaitForNonStaleResults": True}
        assert await desk.results("from U where City = 'Rome'", **asked) == [{"City": "rome", "id()": "u/3"}]
        groups = await desk.results("from U group by City order by City select count(), City", **asked)
        assert len({int(each.pop("hash(key())")) for each in groups}) == 2
        assert groups[0] == {"City": "bern", "Count": 2, "key()": {"City": "Bern", "Count": 2}}

    desk(body)


def test_the_terms_of_the_id_are_listed_in_pages(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        for id in ("U/3", "u/1", "U/2"):
            await desk.put(id, "U", Tags=["a", "b"])
        await desk.define("I", "from u in docs.U from tag in u.Tags select new { tag }")
        await desk.ask("from index I", WaitForNonStaleResults=True)
        for page, terms in (("", ["u/1", "u/2", "u/3"]), ("pageSize=1&fromValue=U/1", ["u/2"])):
            url = f"/databases/db/indexes/terms?name=I&field=id()&{page}"
            assert (await desk.api.json("GET", url, None, 200))["Terms"] == terms

    desk(body)


def test_the_duration_includes_the_wait_for_the_index(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await desk.define("I", "from u in docs.U select new { u.n }")
        await desk.api.call("POST", "/databases/db/admin/indexes/stop", None)
        await desk.put("u/1", "U", n=1)
        waiting = asyncio.create_task(desk.ask("from index I include timings()", WaitForNonStaleResults=True))
        await until(lambda: desk.api.server.databases.find("db").indexes.find("I").hurry)
        await asyncio.sleep(0.2)
        await desk.api.call("POST", "/databases/db/admin/indexes/start", None)
        answer = await waiting
        assert answer["DurationInMs"] >= int(answer["Timings"]["Timings"]["Wait"]["DurationInMs"])

    desk(body)
