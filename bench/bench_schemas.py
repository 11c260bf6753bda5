"""Saves of 1 KB into a database with a schema, beside the same into a database without one."""

import json
import random

import pytest

import pynori
from pynori.client.http import HttpClient
from pynori.drill.launcher import LaunchedServer

FIELDS = [f"Field{number}" for number in range(30)]
SCHEMA = {
    "properties": {"Count": {"type": "integer", "minimum": 0}}
    | {name: {"type": "string", "maxLength": 40} for name in FIELDS}
    | {FIELDS[0]: {"type": "string", "pattern": "^[0-9a-f]+$"}},
    "required": FIELDS,
    "additionalProperties": False,
}
SCHEMA_OWNERS = {"own schema": "Posts", "schema of another collection": "Others"}
SAVES = 20


def post(number: int) -> dict[str, object]:
    dice = random.Random(number)
    return {"Count": 0, **{name: dice.randbytes(10).hex() for name in FIELDS}}


def put(number: int) -> dict[str, object]:
    return {"Type": "PUT", "Id": f"posts/{number}", "Document": post(number) | {"@metadata": {"@collection": "Posts"}}}


SHAPES = {
    "1 put": [put(0)],
    "100 puts": [put(number) for number in range(100)],
    "1 patch": [{"Type": "PATCH", "Id": "posts/0", "Patch": {"Script": "this.Count += args.n", "Values": {"n": 1}}}],
}


@pytest.fixture
def server(tmp_path):
    launched = LaunchedServer("--url", "http://127.0.0.1:0", "--data-dir", tmp_path)
    try:
        yield launched.wait_until_listening()
    finally:
        launched.kill()


@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize("owner", SCHEMA_OWNERS)
def test_save(measure, server, owner: str, shape: str) -> None:
    body = json.dumps({"Commands": SHAPES[shape]}).encode()
    with HttpClient(server.url) as client:
        for name in ("plain", "validated"):
            client.call("PUT", "/admin/databases", {"DatabaseName": name})
            client.call("POST", f"/databases/{name}/bulk_docs", {"Commands": [put(0)]})
        with pynori.open(f"{server.url}/validated") as db:
            db.collection(SCHEMA_OWNERS[owner]).set_schema(SCHEMA)

        def save(name: str) -> None:
            for _ in range(SAVES):
                client.request("POST", f"/databases/{name}/bulk_docs", body)

        measure(lambda: save("validated"), SAVES, ("no schema", lambda: save("plain")))


@pytest.mark.parametrize("place", ["folder", "memory"])
@pytest.mark.parametrize("owner", SCHEMA_OWNERS)
def test_embedded_put(measure, tmp_path, owner: str, place: str) -> None:
    addresses = [tmp_path / name if place == "folder" else "mem://" for name in ("plain", "validated")]
    document = post(0)
    with pynori.open(addresses[0]) as plain, pynori.open(addresses[1]) as validated:
        validated.collection(SCHEMA_OWNERS[owner]).set_schema(SCHEMA)

        def save(db: pynori.Database) -> None:
            posts = db.collection("Posts")
            for _ in range(SAVES):
                posts.put(document, id="posts/0")

        measure(lambda: save(validated), SAVES, ("no schema", lambda: save(plain)))
