"""`Collection.search` with an embedding model, several fields, selective conditions, sessions and asyncio."""

import asyncio

import pytest

import pynori
from pynori.errors import InvalidArgument


def embed(texts):
    return [[text.count("motor") + text.count("engine"), 1] for text in texts]


@pytest.mark.parametrize("language", [None, "english"])
def test_a_condition_finds_matches_behind_many_better_documents(memory, language):
    notes = memory.collection("Notes")
    notes.put_many({"text": "engine", "a": 1, "b": 1} for _ in range(120))
    worse, better = notes.put_many({"text": "engine" + " noise" * count, "a": 1, "b": 2} for count in (9, 3))
    P = notes.fields
    matches = notes.search("engine", field=P.text, language=language, where=P.a < P.b, vector_weight=0)
    assert [match.id for match in matches] == [better, worse]


def test_a_transaction_searches_several_fields_and_tracks_the_results(db):
    def mark(session):
        fields = [P.tags, P.about.title, P["full text"]]
        for match in session.where("Notes").search("stalling", field=fields, language="english", vector_weight=0):
            match.value["seen"] = True

    notes = db.collection("Notes")
    notes.put_many([{"tags": ["x", "stalls"]}, {"about": {"title": "Stalled"}}, {"full text": "stall"}, {"about": 5}])
    P = notes.fields
    db.transaction(mark)
    assert notes.count("seen = true") == 3


def test_the_model_embeds_the_texts_and_the_question():
    async def run():
        async with pynori.aopen("mem://", embed=embed) as db:
            notes = db.collection("Notes")
            await notes.put_many({"text": text} for text in ("basil", "a motor", "engine after engine"))
            return await notes.search("engines", 2, field=notes.fields.text, language="english")

    assert [match.value["text"] for match in asyncio.run(run())] == ["engine after engine", "a motor"]


@pytest.mark.parametrize(
    "wrong", [{"language": "elvish"}, {"vector_weight": 2}, {"k": 0}, {"field": []}, {"field": "text"}, {"text": [1]}]
)
def test_a_wrong_argument_is_refused_before_an_index_is_built(memory, wrong):
    notes = memory.collection("Notes")
    with pytest.raises(InvalidArgument):
        notes.search(**{"text": "tea", "field": notes.fields.text, "language": "english"} | wrong)
    assert memory.indexes() == {}


@pytest.mark.parametrize("language", [None, "english"])
def test_words_without_a_blank_between_them_are_not_a_phrase(memory, language):
    notes = memory.collection("Notes")
    notes.put_many({"text": text} for text in ("check the oil", "it stalls", "东京是日本的首都", "ann@example.com 3.5"))
    counts = {"oil,stalls": 2, '"oil/stalls"': 2, "日本首都": 1, "ann@example.com": 1, "3.5": 1, "oi*": 0, "?": 0}
    for text, count in counts.items():
        assert len(notes.search(text, field=notes.fields.text, language=language, vector_weight=0)) == count, text
