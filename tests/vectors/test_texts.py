"""Tests how texts are turned into vectors, by an HTTP embedding service and by a Python function."""

from __future__ import annotations

import json
import re
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from string import ascii_lowercase
from typing import Any
from urllib.error import HTTPError

import pytest

import pynori
from pynori.errors import OperationFailed, PynoriError
from pynori.vectors.embedder import Embed, Embedder
from pynori.vectors.service import EmbeddingService
from tests.system.e2e.conftest import ROOT, ServerProcess, serve  # noqa: F401  (a fixture)

MANUAL = (ROOT / "docs" / "vectors.md").read_text(encoding="utf-8")
NEAREST = "from Notes where vector.search(embedding.text(Text), $text, null, 1)"


def letter_counts(texts: list[str]) -> list[list[int]]:
    """Embed each text as the counts of its 26 letters, which stands in for a model."""
    return [[text.count(letter) for letter in ascii_lowercase] for text in texts]


class Service(ThreadingHTTPServer):
    """A fake of the API /v1/embeddings, which lists its results in reverse order and records the embedded `texts`.

    It fails the next `outages` requests with 503, and refuses texts of more than `length_max` characters.
    """

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}/v1/embeddings"
        self.embed: Embed = letter_counts
        self.authorization: str | None = None
        self.outages = 0
        self.length_max = 1_000
        self.texts: list[str] = []


class Handler(BaseHTTPRequestHandler):
    server: Service

    def do_POST(self) -> None:
        status, body = self.answer(json.loads(self.rfile.read(int(self.headers["Content-Length"])))["input"])
        self.send_response_only(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def answer(self, texts: list[str]) -> tuple[int, Any]:
        if self.headers["Authorization"] != self.server.authorization:
            return 401, f"wrong: {self.headers['Authorization']}"
        if self.server.outages:
            self.server.outages -= 1
            return 503, "busy"
        if max(map(len, texts)) > self.server.length_max:
            return 400, "too long"
        self.server.texts += texts
        embeddings = [
            {"index": n, "embedding": list(map(float, vector))} for n, vector in enumerate(self.server.embed(texts))
        ]
        return 200, {"data": embeddings[::-1]}


@pytest.fixture
def service() -> Iterator[Service]:
    with Service() as running:
        threading.Thread(target=running.serve_forever, args=(0.01,)).start()
        yield running
        running.shutdown()


def put(server: ServerProcess, id: str, **fields: Any) -> None:
    server.call("PUT", f"/databases/Sample/docs?id={id}", {**fields, "@metadata": {"@collection": "Notes"}})


def ask(server: ServerProcess, query: str, text: str = "") -> list[str]:
    body = {"Query": query, "QueryParameters": {"text": text}, "WaitForNonStaleResults": True}
    return [result["@metadata"]["@id"] for result in server.call("POST", "/databases/Sample/queries", body)["Results"]]


def test_a_text_is_embedded_once(serve, service: Service, tmp_path: Path) -> None:  # noqa: F811
    """An outage loses nothing, a refused text stops no other, and a kill or another field's change costs no call."""
    words = ("--data-dir", str(tmp_path), "--embedding-url", service.url, "--embedding-model")
    with serve(*words, "first") as server:
        server.call("PUT", "/admin/databases", {"DatabaseName": "Sample"})
        for letter in ascii_lowercase:
            put(server, letter, Text=letter * (2_000 if letter == "k" else 2))
        service.outages = 1
        assert ask(server, NEAREST, "j") == ["j"]
        (index,) = server.call("GET", "/databases/Sample/indexes/errors")["Results"]
        assert "too long" in next(error["Error"] for error in index["Errors"] if error["Document"] == "k")
    service.texts.clear()
    with serve(*words, "first") as server:
        put(server, "a", Text="aa", Other=1)
        put(server, "b", Text=["bob", "kk"])
        assert [ask(server, NEAREST, "k") for _ in range(20)] == [["b"]] * 20
        assert service.texts == ["bob", "kk", "k"]
    with serve(*words, "second") as server:
        with pytest.raises(HTTPError) as refusal:
            ask(server, NEAREST, "k")
        assert b"Reset the index" in refusal.value.read()


def test_a_model_finds_by_meaning(serve, service: Service, model: Embed) -> None:  # noqa: F811
    """Questions that share no word with their answer find it, and the manual's queries have results."""
    service.embed = model
    with serve("--sample", "--RunInMemory=true", "--embedding-url", service.url) as server:
        for id, text in {"pasta": "Spaghetti with basil", "car": "The engine stalls", "dog": "A puppy barks"}.items():
            put(server, id, Text=text)
        for function in ("text", "text_i8", "text_i1"):
            query = NEAREST.replace("text(", f"{function}(")
            assert ask(server, query, "italian food") + ask(server, query, "vehicle trouble") == ["pasta", "car"]
        for query in re.findall(r"```rql\n(.*?)```", MANUAL, re.DOTALL):
            assert ask(server, query), query


def test_the_program_of_the_manual(model: Embed) -> None:
    """An embedded database takes the model as a function."""
    names = {"pynori": pynori, "encode": model}
    exec(re.findall(r"```python\n(.*?)```", MANUAL, re.DOTALL)[0], names)
    assert names["best"]["text"] == "Spaghetti with basil"


def test_a_failing_function_is_named_and_loses_nothing(tmp_path: Path) -> None:
    """The query tells the cause, other queries work, and the index catches up once the function does."""
    with pynori.open(tmp_path / "db", embed=lambda texts: 1 / 0, timeout=0.2) as db:
        db.collection("Notes").put({"Text": "tea"})
        for _ in range(300):  # a wait may be over before the first batch has failed
            with pytest.raises(PynoriError) as refusal:
                list(db.query(NEAREST, text="eat"))
            if isinstance(refusal.value, OperationFailed):
                break
        assert "ZeroDivisionError" in str(refusal.value)
    with pynori.open(tmp_path / "db") as db:
        assert len(list(db.query("from Notes where Text = 'tea'"))) == 1
    with pynori.open(tmp_path / "db", embed=letter_counts) as db:
        assert [note["Text"] for note in db.query(NEAREST, text="eat")] == ["tea"]


def test_a_rate_limit_costs_no_text_twice() -> None:
    """Every second call fails, and the tries of a batch still come to an end."""
    texts, calls = ["a" * count for count in range(1, 101)], []

    def limited(part: list[str]) -> list[list[int]]:
        calls.append(part)
        if len(calls) % 2 == 0:
            raise ConnectionError("too many requests")
        return letter_counts(part)

    embedder = Embedder(limited)
    for _ in range(3):
        with pytest.raises(OperationFailed):
            embedder.vectors(texts)
    assert embedder.vectors(texts) == Embedder(letter_counts).vectors(texts)
    assert [text for part in calls[::2] for text in part] == texts


def test_a_service_that_refuses_everything_leaves_no_document_out(service: Service) -> None:
    """Status 400 for a plain text is a failure, after which an index tries again."""
    service.length_max = 0
    with pytest.raises(OperationFailed, match=r"refuses even.*too long"):
        Embedder(EmbeddingService(service.url)).vectors(["tea", "milk"])


def test_the_key_is_sent_and_never_quoted(service: Service, tmp_path: Path) -> None:
    """The key file is read for each request, and no error message contains the key."""
    service.authorization, file = "Bearer right", tmp_path / "key"
    embed = EmbeddingService(service.url, key_file=file)
    for content in ("secret", "secret\nlines"):
        file.write_text(content)
        with pytest.raises(OperationFailed, match="KeyFile") as refusal:
            embed(["a"])
        assert "secret" not in str(refusal.value)
    file.write_text("right\n")
    assert embed(["a", "b"]) == letter_counts(["a", "b"])


@pytest.mark.parametrize(("function", "words"), [(lambda _: [0.1, 0.2], "list of texts"), (lambda _: [], "0 vectors")])
def test_a_function_of_another_shape_is_named(function: Embed, words: str) -> None:
    """The message says what is expected."""
    with pytest.raises(OperationFailed, match=words):
        Embedder(function).vectors(["a", "b"])
