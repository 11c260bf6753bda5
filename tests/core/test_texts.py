"""Kept texts: an answer from the ring equals the one that is written anew."""

import random
from contextlib import ExitStack, closing

import pytest
from pynori_core.documents import DocumentReader, DocumentStore, forget_texts, release_quiet_texts, text_hits
from pynori_core.writer import DocumentWriter

from tests.core.test_hints import DATABASE_ID, write


@pytest.fixture
def databases(tmp_path):
    """Reader and writer of two databases with one id."""
    with ExitStack() as stack:
        stores = [DocumentStore.create(str(tmp_path / name), DATABASE_ID, "A") for name in "ab"]
        for store in stores:
            stack.callback(store.close)
        yield [(DocumentReader(store), stack.enter_context(closing(DocumentWriter(store)))) for store in stores]


def is_hit(reader, id):
    """Read a document both ways and compare; whether the ring had it."""
    before, loaded = text_hits(), reader.load([id], [])
    anew = reader.load([id], ["nothing"])  # includes need the row itself
    assert (loaded.body, loaded.found) == (anew.body, anew.found)
    assert not loaded.found or loaded.etag == reader.head(id).change_vector
    return text_hits() > before


def test_a_text_lasts_as_long_as_its_row(databases):
    (reader, writer), (other_reader, other_writer) = databases
    write(writer, {"a": 1})
    write(other_writer, {"a": 2})
    assert [is_hit(reader, id) for id in "aaA"] == [False, False, True]
    assert not is_hit(other_reader, "a")
    write(writer, {"b": 1})
    assert is_hit(reader, "a")
    for number in (3, None, 4):
        write(writer, {"a": number})
        assert [is_hit(reader, id) for id in "aa"] == [False, number is not None]
    release_quiet_texts()
    assert is_hit(reader, "a")
    release_quiet_texts()
    release_quiet_texts()
    assert not is_hit(reader, "a")


def test_a_short_listing_by_prefix_shares_the_texts_of_loads(databases):
    (reader, writer), _ = databases
    for change, hits in (({"a/1": 1, "A/2": 2, "b": 3}, [0, 0, 2]), ({"a/1": 4}, [1, 2]), ({"a/2": None}, [1])):
        write(writer, change)
        for expected in hits:
            before = text_hits()
            assert reader.list_by_prefix("A/", page_size=25) == reader.list_by_prefix("A/")
            assert text_hits() - before == expected
    assert is_hit(reader, "a/1")


def test_more_texts_than_the_ring_holds(databases):
    dice, (reader, writer) = random.Random(1), databases[0]
    for start in range(0, 800, 20):
        write(writer, {f"{number}": number for number in range(start, start + 20)}, size=dice.randrange(70_000))
    hits = sum(is_hit(reader, f"{dice.randrange(800)}") for _ in range(8_000))
    assert 2_000 < hits < 6_000


def test_forgotten_texts_are_gone_at_once(databases):
    (reader, writer), _ = databases
    write(writer, {"a": 1})
    assert [is_hit(reader, id) for id in "aaa"][-1]
    forget_texts()
    assert not is_hit(reader, "a")
