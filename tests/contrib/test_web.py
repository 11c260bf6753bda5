"""The applications and settings of docs/web.md, run by the test clients of their frameworks."""

import json
import re
from collections.abc import Iterator
from typing import Any

import django
import pytest
from django.conf import settings
from django.contrib.sessions.backends.base import UpdateError
from django.core.cache import cache
from django.http import JsonResponse
from fastapi.encoders import jsonable_encoder
from fastapi.testclient import TestClient

import pynori
from pynori.contrib.django import SessionStore
from tests.embed.compile import ROOT


@pytest.fixture(scope="module")
def page(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Any]]:
    folder, names = tmp_path_factory.mktemp("web") / "shop", {"__name__": "web"}
    with pynori.open(folder):
        for block in re.findall(r"```python\n(.*?)```", (ROOT / "docs/web.md").read_text(), re.DOTALL):
            exec(block.replace('"shop"', repr(str(folder))), names)
        settings.configure(SECRET_KEY="test", **{name: each for name, each in names.items() if name.isupper()})
        django.setup()
        yield names


def test_fastapi(page: dict[str, Any]) -> None:
    @page["api"].get("/rows")
    async def rows():
        return await page["items"].query("select sku, price")

    client, tea = TestClient(page["api"]), {"sku": "tea", "price": 4}
    assert client.get("/rows").json() == []
    key = client.post("/items", json=tea).json()
    assert client.post("/items", json=tea).status_code == 409 and client.get("/items/9").status_code == 404
    assert (
        [client.get(f"/items/{key}").json()]
        == client.get("/items?price=5").json()
        == client.get("/rows").json()
        == [tea]
    )
    assert "/items" in client.get("/openapi.json").json()["paths"]


def test_flask(page: dict[str, Any]) -> None:
    client, note = page["app"].test_client(), {"text": "Buy green tea"}
    key = client.post("/notes", json=note).json["key"]
    assert [client.get(f"/notes/{key}").json] == client.get("/notes?q=tea").json == [note]


def test_no_encoder_writes_a_collection_unasked(page: dict[str, Any]) -> None:
    with pynori.open("mem://") as db:
        products = db.collection("Products")
        products.put({"name": "Tea", "price": 1})
        assert jsonable_encoder(products.query()) == [{"name": "Tea", "price": 1}]
        assert json.loads(JsonResponse({"found": list(products.query())}).content)["found"][0]["name"] == "Tea"
        for encode in (json.dumps, JsonResponse, jsonable_encoder, page["app"].json.dumps):
            for value in (products, products.where()):
                with pytest.raises(TypeError):
                    encode({"context": value})
    assert json.JSONEncoder.default.__module__ == "json.encoder"
    assert page["app"].json.default.__module__ == "flask.json.provider"


def test_the_cache_of_django(page: dict[str, Any]) -> None:
    cache.set_many({"a": {1, 2}, "A": None, "n": 1, "f": 0.5, "k/" * 100: b"x"})
    assert cache.get_many(["a", "A", "b"]) == {"a": {1, 2}, "A": None} and cache.get("A", 7) is None
    assert (cache.incr("n", 2), cache.decr("n"), cache.incr("f"), cache.add("n", 0)) == (3, 2, 1.5, False)
    assert cache.touch("n", 0) and not cache.has_key("n") and not cache.touch("n") and cache.add("n", 5, None)
    cache.set("gone", 1, 0)
    with pytest.raises(ValueError, match="not found"):
        cache.incr("gone")
    assert cache.delete("a") and not cache.delete("a") and cache.get("n", version=2) is None
    cache.clear()
    assert cache.get("n") is None


def test_the_sessions_of_django(page: dict[str, Any]) -> None:
    first = SessionStore()
    first["user"] = 7
    first.save()
    second = SessionStore(first.session_key)
    assert second["user"] == 7 and SessionStore(first.session_key.upper()).get("user") is None
    first.flush()
    with pytest.raises(UpdateError):
        second.save()
    first.set_expiry(-1)
    first.save()
    assert not first.exists(first.session_key)
