"""Compares random queries on a hand-fed index with a naive loop over all documents."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from typing import Any

import pytest
from pynori_core.documents import Batch, DocumentSnapshot, DocumentStore
from pynori_core.index import FieldPaths, IndexStore
from pynori_core.writer import DocumentWriter

from pynori.queries.match.indexed import IndexedQuery
from pynori.queries.match.view import IndexView
from pynori.queries.plan.planner import plan
from pynori.queries.request import QueryRequest
from pynori.queries.values import Values
from pynori.rql.parser import parse
from pynori.runtime import codecs  # noqa: F401  (hands the engine its LZ4)
from pynori.text.analyzers import find_analyzer
from tests.queries.oracle.naive import Document, answer, sort_key
from tests.queries.oracle.questions import PATHS, Chance


class Scenario:
    """Documents and an index over them, in memory."""

    def __init__(self) -> None:
        self.documents = DocumentStore.create("", bytes(16), "A", in_memory=True)
        self.writer = DocumentWriter(self.documents)
        self.index = IndexStore.create(None)
        self.kept: dict[str, Document] = {}
        self.fed = 0

    def change(self, puts: dict[str, Document], deletes: list[str] = []) -> None:  # noqa: B006
        """Apply puts and deletions to the store and to the model `kept`, and feed the changes to the index."""
        batch = Batch()
        for id, document in puts.items():
            batch.put(id, json.dumps({**document, "@metadata": {"@collection": "Things"}}).encode())
            self.kept[id] = document
        for id in deletes:
            batch.delete(id)
            del self.kept[id]
        self.writer.execute(batch)
        snapshot = DocumentSnapshot(self.documents)
        with self.index.write() as writer:
            fields = [(writer.field(path, typed=True), path) for path in PATHS]
            fields += [(writer.field(f"exact({path})", exact=True, typed=True), path) for path in PATHS]
            fed = writer.feed(snapshot, "Things", self.fed, FieldPaths(fields))
            assert not fed.more and not fed.errors
            writer.feed_tombstones(snapshot, "Things", self.fed)
            self.fed = snapshot.counts()[2]
        snapshot.close()

    def ask(self, text: str, **parameters: Any) -> tuple[int, list[str]]:
        """Run a query, and return its total count and the ids of its page."""
        request = QueryRequest(text, parameters)
        values = Values(parameters, datetime(2026, 1, 1, tzinfo=UTC))
        planned = plan(parse(text), request, values)
        documents = DocumentSnapshot(self.documents)
        with self.index.read() as snapshot:
            view = IndexView("I", snapshot, True, False, None, lambda name: find_analyzer("StandardAnalyzer", name))
            query = IndexedQuery(planned, view, documents, values, lambda pattern, texts: [], once=True)
            matches = query.found(planned.page)
            ids = [row.id for row in matches.rows]
        documents.close()
        return matches.total, ids

    def close(self) -> None:
        self.writer.close()
        self.documents.close()
        self.index.close()


@pytest.mark.parametrize("seed", range(12))
def test_answers_equal_those_of_looking_at_every_document(seed: int) -> None:
    """Random questions after random changes give what a loop over all documents gives."""
    chance, scenario = Chance(seed), Scenario()
    for _ in range(4):
        puts = {f"things/{chance.random.randrange(60)}": chance.document() for _ in range(25)}
        gone = [id for id in scenario.kept if id not in puts and chance.random.random() < 0.2]
        scenario.change(puts, gone)
        for _ in range(40):
            question = chance.question(list(scenario.kept))
            if question.group:
                continue
            expected = answer(question, scenario.kept)
            total, actual_ids = scenario.ask(question.text)
            assert total == len(expected), (seed, question.text, sorted(set(actual_ids) ^ set(expected)))
            end = None if question.take is None else question.skip + question.take
            page = expected[question.skip : end]
            assert len(actual_ids) == len(page) == len(set(actual_ids)), (seed, question.text)
            assert set(actual_ids) <= set(expected), (seed, question.text)
            for path, descending in question.order:
                keys = [[sort_key(scenario.kept[id], path, descending) for id in ids] for ids in (actual_ids, page)]
                assert keys[0] == keys[1], (seed, question.text, actual_ids, page)
    scenario.close()
