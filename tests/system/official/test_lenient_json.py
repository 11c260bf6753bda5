"""NaN and infinity, which the official Python client writes as bare words, and single quotes are accepted."""

import json
import math
import random
from datetime import datetime

import pytest
import requests
from pynori_core.encoding import strict_json
from ravendb import DocumentStore
from ravendb.json.metadata_as_dictionary import MetadataAsDictionary


class Reading:
    def __init__(self, n: object = None) -> None:
        self.n = n


def stored(store: DocumentStore, id: str) -> dict:
    document = requests.get(f"{store.urls[0]}/databases/{store.database}/docs?id={id}").json()["Results"][0]
    return {name: value for name, value in document.items() if name not in ("@metadata", "Id")}


@pytest.mark.parametrize("padding", ["", "x" * 3_000_000], ids=["short", "long"])
def test_documents(store: DocumentStore, padding: str) -> None:
    value = Reading([math.nan, math.inf, -math.inf, "NaN, 'it'", padding])
    with store.open_session() as session:
        session.store(value, "readings/1")
        session.save_changes()
    with store.open_session() as session:
        session.store(value, "readings/2")
        session.advanced.attachments.store("readings/2", "file", b"bytes", "text/plain")
        session.save_changes()
    with store.bulk_insert() as insert:
        insert.store_as(value, "readings/3", MetadataAsDictionary())  # the default one is shared by all calls
    url = f"{store.urls[0]}/databases/{store.database}"
    with requests.Session() as http:
        for _ in range(4):  # the later ones meet the fast path
            assert http.put(f"{url}/docs?id=readings/4", data=json.dumps(vars(value))).status_code == 201
        query = {"Query": "from @all_docs where id() = $id", "QueryParameters": {"id": "a", "n": value.n}}
        assert http.post(f"{url}/queries", data=json.dumps(query)).status_code == 200
    for number in range(1, 5):
        assert stored(store, f"readings/{number}") == {"n": ["NaN", "Infinity", "-Infinity", "NaN, 'it'", padding]}


def test_parameters_and_time_series(store: DocumentStore) -> None:
    day = datetime(2020, 1, 1)
    with store.open_session() as session:
        session.store(Reading(5), "readings/1")
        session.time_series_for("readings/1", "T").append(day, [math.inf, -math.inf])
        session.save_changes()
    with store.open_session() as session:
        query = session.query(object_type=Reading).wait_for_non_stale_results().where_less_than("n", math.inf)
        assert [each.n for each in query] == [5]
        assert list(map(float, session.time_series_for("readings/1", "T").get()[0].values)) == [math.inf, -math.inf]
        session.time_series_for("readings/1", "T").append(day, [math.nan])
        with pytest.raises(Exception, match="NaN"):
            session.save_changes()


def test_single_quotes(store: DocumentStore) -> None:
    url = f"{store.urls[0]}/databases/{store.database}/docs?id=a"
    assert requests.put(url, data=r"""{'a':'b"c\'\n', "d":"e'f", 'NaN':['NaN']}""").status_code == 201
    assert stored(store, "a") == {"a": "b\"c'\n", "d": "e'f", "NaN": ["NaN"]}
    for wrong in ("{'a':'b}", "{NaN:1}", '{"a":NaNa}', '{"a":-NaN}', '{"a":NaN', '{"a":1,NaN}'):
        assert requests.put(url, data=wrong).status_code == 400, wrong


def test_strict_json_is_never_changed() -> None:
    rand = random.Random(1)
    for _ in range(3_000):
        text = "".join(rand.choices(["'", '"', "\\", "NaN", "-Infinity", ",", ":", "[", "]", "}", " "], k=8))
        assert strict_json(json.dumps({text: [text, -1]}).encode()) is None
        assert json.loads(strict_json(json.dumps([text, math.nan, text]).encode())) == [text, "NaN", text]
        strict_json(text.encode())
