"""A body becomes a bounded number of objects, and a long one the same as a short one."""

import gzip
import json
import random

import pytest
from pynori_core.base import let_go
from pynori_core.encoding import count_values

from pynori import limits
from pynori.http.core import body_values

DB = "/databases/db"


def random_value(dice: random.Random, depth: int = 0):
    kind = dice.randrange(6 if depth < 4 else 4)
    if kind < 4:
        return (None, dice.random(), dice.choice(['a,"[{', "\\", "Document", ""]), True)[kind]
    items = [random_value(dice, depth + 1) for _ in range(dice.randrange(4))]
    return items if kind == 4 else dict(zip(dice.sample(["a", "Document", "b:", "]"], len(items)), items, strict=True))


def values_in(value, opaque=()) -> int:
    if isinstance(value, dict):
        return 1 + sum(1 if name in opaque else values_in(each, opaque) for name, each in value.items())
    return 1 + sum(values_in(each, opaque) for each in value) if isinstance(value, list) else 1


def test_values_are_counted_as_a_parser_finds_them() -> None:
    dice = random.Random(1)
    for _ in range(2_000):
        value = random_value(dice)
        text = json.dumps(value, indent=dice.choice([None, 1])).encode()
        assert count_values(text) == values_in(value), text
        assert count_values(text, (b"Document",)) == values_in(value, ["Document"]), text
        count_values(text[: dice.randrange(len(text))], (b"Document",))  # reads nothing behind the end


def test_what_somebody_holds_is_not_taken_apart() -> None:
    held = {"a": [1, [2]]}
    items = [{"b": [held, [3]]}, held["a"]]
    let_go(items)
    assert (items, held) == ([], {"a": [1, [2]]})


@pytest.mark.parametrize(
    ("path", "opening", "closing"),
    [
        ("queries", '{"Query":"from Users","QueryParameters":{"a":[', "]}}"),
        ("docs", '{"Ids":[', "]}"),
        ("multi_get", '{"Requests":[', "]}"),
        ("bulk_docs", '{"Commands":[', "]}"),
        ("counters", '{"Documents":[', "]}"),
        ("timeseries?docId=a", '{"Name":"a","Deletes":[', "]}"),
    ],
)
def test_too_many_values_are_refused(run, open_api, path: str, opening: str, closing: str) -> None:
    body = f"{opening}{'{},' * limits.BODY_VALUES_MAX}{{}}{closing}".encode()

    async def main() -> None:
        async with open_api() as api:
            for sent, fields in ((body, {}), (gzip.compress(body), {"content_encoding": "gzip"})):
                answer = await api.call("POST", f"{DB}/{path}", sent, **fields)
                assert answer.status == 400 and b"BODY_VALUES_MAX (2000000). Send several requests" in answer.body

    run(main())


def test_documents_do_not_count(run, open_api, monkeypatch) -> None:
    monkeypatch.setattr(body_values, "BODY_VALUES_MAX", 50)
    put = {"Type": "PUT", "Id": "a", "Document": {"n": list(range(100))}}
    script = "this.n = $n.flatMap(each => each)"  # the values of a simple script never become Python objects
    patch = {"Type": "PATCH", "Id": "a", "Patch": {"Script": script, "Values": {"n": list(range(200))}}}

    async def main() -> None:
        async with open_api() as api:
            await api.json("POST", f"{DB}/bulk_docs", {"Commands": [put, patch]}, 201)
            assert len((await api.json("GET", f"{DB}/docs?id=a"))["Results"][0]["n"]) == 200
            await api.json("POST", f"{DB}/bulk_docs", {"Commands": [put, patch] * 10}, 400)

    run(main())


def test_a_long_body_is_read_like_a_short_one(run, open_api) -> None:
    """Alone, and within a multi-get. Numbers keep their kind, and what is no JSON is refused."""
    numbers = "[1, 1.0, 0.12345678901234567890123, 1e2, 12345678901234567890123]"

    def query(padding: int) -> str:
        return f'{{"Query": "from Users select $n as N", "QueryParameters": {{"n": {numbers}}}{" " * padding}}}'

    async def main() -> None:
        async with open_api() as api:
            await api.json("PUT", f"{DB}/docs?id=a", {"@metadata": {"@collection": "Users"}}, 201)
            long = query(limits.LOOP_BODY_SIZE_BYTES_MAX)
            wanted = repr((await api.json("POST", f"{DB}/queries", query(0).encode()))["Results"])
            assert repr((await api.json("POST", f"{DB}/queries", long.encode()))["Results"]) == wanted
            inner = {"Url": f"{DB}/queries", "Method": "POST", "Content": long}
            (answer,) = (await api.json("POST", f"{DB}/multi_get", {"Requests": [inner]}))["Results"]
            assert repr(answer["Result"]["Results"]) == wanted
            refusal = await api.json("POST", f"{DB}/queries", long[:-1].encode(), 400)
            assert "not valid JSON" in refusal["Message"]

    run(main())
