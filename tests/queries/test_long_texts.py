"""`endsWith()` and `regex()` see the whole of strings that are longer than an index keeps."""

import re

import pytest

TEXTS = [
    "a" * 508 + ".tmp" + " and more",
    "a" * 600 + ".tmp",
    "a" * 600 + ".TMP",
    "a" * 508 + ".tmp",
    "é" * 255 + "\x01\x03" + "x" * 16,
    "Ⱥ" * 200 + ".tmp",  # only its lower case is too long
    "b" * 3_000 + "needle" + "b" * 3_000,
    "short.tmp",
]
CONDITIONS = {
    "endsWith({}, '.tmp')": lambda text: text.lower().endswith(".tmp"),
    "exact(endsWith({}, '.TMP'))": lambda text: text.endswith(".TMP"),
    "endsWith({}, 'more')": lambda text: text.endswith("more"),
    "regex({}, 'NEEDLE|tmp$')": lambda text: bool(re.search("needle|tmp$", text.lower())),
    "regex({}, 'a$')": lambda text: text.endswith("a"),
}


async def fill(desk):
    for number, text in enumerate(TEXTS):
        lines = [{"Text": "first"}, {"Text": text}, {"Text": "c" * 700}, {"Text": 7}]
        await desk.put(f"notes/{number}", "Notes", Text=text, Lines=lines)


def passing(passes):
    return [f"notes/{number}" for number, text in enumerate(TEXTS) if passes(text)]


@pytest.mark.parametrize("field", ["Text", "Lines[].Text"])
def test_scans_and_automatic_indexes(desk, field):
    async def test(desk):
        await fill(desk)
        for _ in range(4):  # A question that is repeated gets an index.
            for condition, passes in CONDITIONS.items():
                where = condition.format(field)
                assert sorted(await desk.ids(f"from Notes where {where}")) == passing(passes), where
                others = await desk.ids(f"from Notes where true and not {where}")
                assert sorted(others) == sorted(set(passing(bool)) - set(passing(passes))), where
        assert (await desk.api.json("GET", "/databases/db/indexes"))["Results"]

    desk(test)


def test_reports(desk):
    async def test(desk):
        await fill(desk)
        for condition, passes in CONDITIONS.items():
            if "regex" not in condition:
                question = f"from Notes where {condition.format('Text')} select count() as notes"
                assert await desk.results(question) == [{"notes": len(passing(passes))}], condition

    desk(test)


def test_a_static_index_reads_the_document_or_refuses(desk):
    async def test(desk):
        await fill(desk)
        await desk.define("Texts", 'from n in docs.Notes select new { Renamed = n.Text, Computed = n.Text + "!" }')
        question = "from index Texts where endsWith(Renamed, '.tmp')"
        found = await desk.ids(question, WaitForNonStaleResults=True)
        assert sorted(found) == passing(lambda text: text.lower().endswith(".tmp"))
        refusal = await desk.ask("from index Texts where endsWith(Computed, '!')", 400)
        assert "has computed for notes/0" in refusal["Message"]

    desk(test)


def test_the_end_of_a_large_object(desk):
    async def test(desk):
        await desk.put("notes/1", "Notes", Value={"Text": 'é"\n' * 300, "Size": 1.5})
        assert await desk.ids("from Notes where endsWith(Value, '1.5}')") == ["notes/1"]
        assert await desk.results("from Notes where endsWith(Value, '1.5}') select count() as notes") == [{"notes": 1}]

    desk(test)
