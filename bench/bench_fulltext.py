"""Full-text search over 100,000 strings beside tantivy and SQLite's FTS5: the ten best matches by BM25.

The strings are runs of 10 to 60 words out of the comments and docstrings of Python's standard library. Pynori starts
from the text of the search. tantivy gets ready queries over one segment in memory, with the same stop words. Both count
all matches.
"""

import random
import re
import sqlite3
import sysconfig
from collections import Counter
from functools import partial
from pathlib import Path

import pytest
import tantivy
from pynori_core import text as engine
from pynori_core.index import IndexSnapshot, IndexStore, NativeAnalyzer, best_of

from pynori.text.analyzers import STANDARD

KINDS = ["rare word", "common word", "two, or", "three, or", "two, and", "phrase", "beginning", "rare and common"]


def made_texts(count: int) -> list[str]:
    """Runs of words as people wrote them."""
    dice = random.Random(1)
    words: list[str] = []
    for path in sorted(Path(sysconfig.get_paths()["stdlib"]).rglob("*.py")):
        if "site-packages" in path.parts:
            continue
        source = path.read_text(errors="replace")
        for block in re.findall(r'"""(.*?)"""|#([^\n]*)', source, re.DOTALL):
            words += re.findall(r"[^\W\d_]+(?:'[a-z]+)?[.,;:]?", "".join(block))
    starts = (dice.randrange(len(words) - 60) for _ in range(count))
    return [" ".join(words[start : start + dice.randrange(10, 61)]) for start in starts]


def asked(texts: list[str]) -> dict[str, list[tuple[list[str], str]]]:
    """For each kind, questions as (words, how they are joined)."""
    dice = random.Random(2)
    known = Counter(term for text in texts[:20_000] for term, _ in engine.terms(text, STANDARD.native or 0))
    plain = [(word, count) for word, count in known.items() if word.isascii() and word.isalpha() and len(word) > 2]
    rare = [word for word, count in plain if 3 <= count <= 20]
    common = [word for word, _ in sorted(plain, key=lambda each: -each[1])[:100]]
    phrases = [re.findall(r"[a-z]+", text.lower()) for text in dice.sample(texts, 2_000)]
    phrases = [words[5:7] for words in phrases if len(words) > 7 and not set(words[5:7]) & engine.stop_words]
    return {
        "rare word": [([dice.choice(rare)], "or") for _ in range(50)],
        "common word": [([dice.choice(common)], "or") for _ in range(50)],
        "two, or": [(dice.sample(common, 2), "or") for _ in range(50)],
        "three, or": [(dice.sample(common, 3), "or") for _ in range(50)],
        "two, and": [(dice.sample(common, 2), "and") for _ in range(50)],
        "phrase": [(words, "phrase") for words in phrases[:50]],
        "beginning": [([word[:4]], "prefix") for word in dice.sample(rare, 50)],
        "rare and common": [([dice.choice(rare), dice.choice(common)], "and") for _ in range(50)],
    }


def built(texts: list[str]) -> IndexStore:
    store = IndexStore.create(None)
    for start in range(0, len(texts), 20_000):
        with store.write() as writer:
            assert STANDARD.native is not None
            field = writer.field("search(text)", text=True, analyzer=NativeAnalyzer(STANDARD.native))
            for number, text in enumerate(texts[start : start + 20_000], start):
                writer.put(f"texts/{number}", [{field: text}])
    return store


def built_by_sqlite(texts: list[str]) -> sqlite3.Connection:
    connection = sqlite3.connect(":memory:")
    connection.execute("create virtual table texts using fts5(text)")
    connection.executemany("insert into texts(rowid, text) values (?, ?)", enumerate(texts))
    connection.commit()
    return connection


def built_by_tantivy(texts: list[str]) -> tantivy.Index:
    index = tantivy.Index(tantivy.SchemaBuilder().add_text_field("text", tokenizer_name="words").build())
    steps = tantivy.TextAnalyzerBuilder(tantivy.Tokenizer.simple()).filter(tantivy.Filter.lowercase())
    index.register_tokenizer("words", steps.filter(tantivy.Filter.custom_stopword(list(engine.stop_words))).build())
    writer = index.writer(heap_size=1 << 30, num_threads=1)
    for text in texts:
        writer.add_document(tantivy.Document(text=text))
    writer.commit()
    writer.wait_merging_threads()
    index.reload()
    return index


def text_of(words: list[str], how: str, between: str) -> str:
    return {"phrase": f'"{" ".join(words)}"', "prefix": f"{words[0]}*"}.get(how, between.join(words))


def ask(snapshot: IndexSnapshot, text: str, every: bool) -> int:
    best = best_of(snapshot, 1, STANDARD.native or 0, text, every, 0, 10)
    assert best is not None
    return best.total or 0


def tantivy_query(index: tantivy.Index, words: list[str], how: str) -> tantivy.Query:
    if how == "prefix":
        return tantivy.Query.regex_query(index.schema, "text", f"{words[0]}.*")
    return index.parse_query(text_of(words, how, f" {how.upper()} "), ["text"])


def ask_sqlite(connection: sqlite3.Connection, words: list[str], how: str) -> list[tuple[int]]:
    text = text_of(words, how, f" {how.upper()} ")
    return connection.execute("select rowid from texts where texts match ? order by rank limit 10", (text,)).fetchall()


@pytest.fixture(scope="module")
def texts() -> list[str]:
    return made_texts(100_000)


@pytest.fixture(scope="module")
def sides(texts):
    with built(texts) as store, store.read() as snapshot:
        yield asked(texts), snapshot, built_by_tantivy(texts), built_by_sqlite(texts)


def test_build(measure, texts) -> None:
    some = texts[:20_000]
    measure(lambda: built(some).close(), len(some), ("tantivy", lambda: built_by_tantivy(some)))


@pytest.mark.parametrize("peer", ["tantivy", "FTS5"])
@pytest.mark.parametrize("kind", KINDS)
def test_search(measure, sides, kind: str, peer: str) -> None:
    questions, snapshot, index, connection = sides
    some = questions[kind][: 50 if peer == "tantivy" else 5]
    ours = [partial(ask, snapshot, text_of(words, how, " "), how == "and") for words, how in some]
    if peer == "tantivy":
        theirs = [partial(index.searcher().search, tantivy_query(index, *each), 10) for each in some]
    else:
        theirs = [partial(ask_sqlite, connection, *each) for each in some]
    measure(lambda: [each() for each in ours], len(some), (peer, lambda: [each() for each in theirs]))
