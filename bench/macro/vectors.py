"""Vector search on one core, beside faiss and usearch: milliseconds a question, and recall at 10.

Pynori is a server process that is asked over HTTP and answers with ids; the peers are libraries in this process.
The vectors are synthetic: 1,000 overlapping clusters in 48 dimensions, spread over all dimensions, with noise.
"""

from __future__ import annotations

import argparse
import base64
import http.client
import statistics
import tempfile
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import faiss
import numpy as np
import orjson
import usearch.index
from harness import Served

BEST = 10
QUESTIONS = 50
BATCH = 2_000
QUERY = "from Items where {}vector.search(V, $v, null, 10) select id() as Id"


def make_vectors(count: int, dimensions: int) -> Any:
    dice = np.random.default_rng(1)
    points = dice.standard_normal((1_000, 48), "f")[dice.integers(1_000, size=count)]
    vectors = (points + dice.standard_normal(points.shape, "f")) @ dice.standard_normal((48, dimensions), "f")
    vectors += 3 * dice.standard_normal(vectors.shape, "f")
    faiss.normalize_L2(vectors)
    return vectors


def report(name: str, ask: Callable[[Any], Iterable[int]], questions: Any, among: Any, step: int = 1) -> None:
    """among: all vectors, of which each `step`th may be found."""
    truths = faiss.knn(questions, np.ascontiguousarray(among[::step]), BEST, faiss.METRIC_INNER_PRODUCT)[1] * step
    times, hits = [], 0
    for question, truth in zip(questions, truths, strict=True):
        began = time.perf_counter()
        found = ask(question)
        times.append(time.perf_counter() - began)
        hits += len(set(map(int, found)) & set(truth.tolist()))
    print(f"{name:36} {statistics.median(times) * 1e3:7.2f} ms   recall {hits / truths.size:.3f}", flush=True)


def run_pynori(address: str, folder: Path, vectors: Any, questions: Any, as_base64: bool) -> None:
    connection = http.client.HTTPConnection(address)

    def call(path: str, body: object, method: str = "POST") -> Any:
        connection.request(method, path, orjson.dumps(body, option=orjson.OPT_SERIALIZE_NUMPY))
        answer = connection.getresponse()
        assert answer.status < 300, answer.read()
        return orjson.loads(answer.read())

    def put(number: int) -> dict[str, Any]:
        vector = base64.b64encode(vectors[number]).decode() if as_base64 else vectors[number]
        document = {"V": vector, "Group": number % 100, "@metadata": {"@collection": "Items"}}
        return {"Type": "PUT", "Id": str(number), "Document": document}

    def ask(question: Any, where: str = "", **more: Any) -> list[int]:
        body = {"Query": QUERY.format(where), "QueryParameters": {"v": question}, **more}
        return [int(each["Id"]) for each in call("/databases/V/queries", body)["Results"]]

    call("/admin/databases", {"DatabaseName": "V"}, "PUT")
    for start in range(0, len(vectors), BATCH):
        call("/databases/V/bulk_docs", {"Commands": [put(n) for n in range(len(vectors))[start : start + BATCH]]})
    began = time.perf_counter()
    ask(vectors[0], "'Group' = 0 and ", WaitForNonStaleResults=True, WaitForNonStaleResultsTimeout="01:00:00")
    size = sum(each.stat().st_blocks * 512 for each in (folder / "Indexes").rglob("data.pynori"))
    print(f"Pynori's index: {time.perf_counter() - began:.1f} s, {size / 1e6:.0f} MB")
    report("Pynori", ask, questions, vectors)
    report("Pynori, 1 % of the documents", lambda each: ask(each, "'Group' = 0 and "), questions, vectors, 100)


def run_peers(vectors: Any, questions: Any, graphs: bool) -> None:
    dimensions = vectors.shape[1]
    for kind in ("Flat", "SQ8"):
        index = faiss.index_factory(dimensions, kind, faiss.METRIC_INNER_PRODUCT)
        index.train(vectors)
        index.add(vectors)
        report(f"faiss {kind}", lambda each, index=index: index.search(each[None], BEST)[1][0], questions, vectors)
    exact = {"metric": "ip", "exact": True, "threads": 1}
    report("usearch exact", lambda each: usearch.index.search(vectors, each, BEST, **exact).keys, questions, vectors)
    if graphs:
        began = time.perf_counter()
        graph = usearch.index.Index(ndim=dimensions, metric="ip", dtype="f32")
        graph.add(np.arange(len(vectors)), vectors, threads=1)
        print(f"usearch's graph: {time.perf_counter() - began:.1f} s")
        report("usearch HNSW", lambda each: graph.search(each, BEST, threads=1).keys, questions, vectors)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=200_000)
    parser.add_argument("--dimensions", type=int, default=384)
    parser.add_argument("--base64", action="store_true", help="documents hold Base64 instead of arrays")
    parser.add_argument("--graphs", action="store_true", help="also build usearch's graph")
    given = parser.parse_args()
    faiss.omp_set_num_threads(1)
    vectors, questions = np.split(make_vectors(given.count + QUESTIONS, given.dimensions), [given.count])
    with tempfile.TemporaryDirectory() as folder, Served("--data-dir", folder, "--log-level=error") as server:
        run_pynori(server.url.removeprefix("http://"), Path(folder), vectors, questions, given.base64)
    run_peers(vectors, questions, given.graphs)


if __name__ == "__main__":
    main()
