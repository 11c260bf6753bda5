"""Full-text search beside tantivy and SQLite's FTS5 in one run: building, and the ten best of each question.

    python bench/bench_fulltext.py [--texts 100000]

Texts are runs of 10 to 60 words out of the comments and docstrings of Python's standard library. Questions are rare and
common words, two and three words by `or` and `and`, phrases and beginnings. All sides rank by BM25 and give the numbers
of ten entries. Pynori starts from the text of the search and counts all matches. tantivy gets ready queries over one
segment in memory, without stop words as ours, and is measured with and without that count. Prints microseconds a
question, and our rate as a multiple of tantivy's with the count.
"""

from __future__ import annotations

import argparse
import random
import re
import sqlite3
import statistics
import sys
import sysconfig
import time
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import TypeVar

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT / "ext"), str(ROOT)]

import tantivy  # noqa: E402
from pynori_core import text as engine  # noqa: E402
from pynori_core.index import IndexSnapshot, IndexStore, NativeAnalyzer, best_of  # noqa: E402

from pynori.runtime import codecs  # noqa: E402, F401
from pynori.text.analyzers import STANDARD  # noqa: E402

Built = TypeVar("Built")
SECONDS = 0.1  # that one kind of question is asked, on each side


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


def microseconds(questions: Sequence[Callable[[], object]]) -> float:
    rounds: list[float] = []
    end = time.perf_counter() + SECONDS
    while time.perf_counter() < end or not rounds:
        begin = time.perf_counter()
        for question in questions:
            question()
        rounds.append((time.perf_counter() - begin) / len(questions))
    return statistics.median(rounds) * 1e6


def timed(name: str, build: Callable[[list[str]], Built], texts: list[str]) -> Built:
    begin = time.perf_counter()
    made = build(texts)
    print(f"building, {name}: {time.perf_counter() - begin:.2f} s")
    return made


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--texts", type=int, default=100_000)
    options = parser.parse_args()
    texts = made_texts(options.texts)
    size = sum(map(len, texts))
    print(f"{len(texts)} texts, {size / 1e6:.0f} MB")
    begin = time.perf_counter()
    analyzed = sum(engine.count(text.encode(), STANDARD.native or 0) for text in texts)
    print(f"cutting alone: {size / (time.perf_counter() - begin) / 1e6:.0f} MB/s, {analyzed} terms")
    store = timed("Pynori", built, texts)
    index = timed("tantivy", built_by_tantivy, texts)
    connection = timed("FTS5", built_by_sqlite, texts)
    search = index.searcher().search
    heads = ("matches", "tantivy's", "Pynori us", "tantivy us", "no count", "FTS5 us", "rate")
    print(f"{'question':16}" + "".join(f"{head:>11}" for head in heads))
    with store.read() as snapshot:
        for kind, questions in asked(texts).items():
            ours = [partial(ask, snapshot, text_of(words, how, " "), how == "and") for words, how in questions]
            theirs = [partial(search, tantivy_query(index, *each), 10) for each in questions]
            uncounted = [partial(each, count=False) for each in theirs]
            sqlite = [partial(ask_sqlite, connection, *each) for each in questions]
            matches = statistics.mean(each() for each in ours), statistics.mean(each().count for each in theirs)
            times = [microseconds(side) for side in (ours, theirs, uncounted, sqlite)]
            print(f"{kind:16}" + "".join(f"{each:11.1f}" for each in (*matches, *times, times[1] / times[0])))
    store.close()


if __name__ == "__main__":
    main()
