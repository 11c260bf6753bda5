"""What a save or a deletion is refused for, and what comes of the spelling of ids."""

import json
from typing import Any

MOMENTS: list[Any] = [
    "2026-01-01T10:00:00", "2024-02-29T10:00:00Z", "2026-01-01T10:00:00.1234567Z", "2026-01-01T10:00:00.5+02:00",
    "2026-01-01T10:00:00-0130", {}, 5, "", None, "2026-01-01", "2026-01-01 10:00:00", "2026-01-01T10:00Z",
    "2026-01-01T10:00:00.123456789Z",
]  # fmt: skip
OTHERS: list[Any] = [
    "soon", "01/02/2026", "2026-01-01T", "2026-01-01T10:00:00+15:00", "2026-02-29T10:00:00Z", "2026-01-01T24:00:00Z",
    "2026-01-01T10:00:60", "2026-01-01T10:00.5", "2026-01-01T10:00:00z", "2026-01-01T10:00:00Zulu",
]  # fmt: skip


def user(name: str) -> dict[str, Any]:
    return {"Name": name, "@metadata": {"@collection": "Users"}}


def test_numbers_beyond_a_double(run, open_api) -> None:
    """They are refused with field and value, however they are written; all others are kept as they came."""

    async def main() -> None:
        async with open_api() as api:
            target = "/databases/db/docs?id=parts/1"
            cases = {
                b'{"weight":7E999}': ("'weight'", "7E999"),
                b'{"lines":[{"a":1},{"a":{"price":-1e309}}]}': ("'lines.a.price'", "-1e309"),
                b'{"lines":[1,' + b"9" * 400 + b"]}": ("'lines'", "9" * 30 + "..."),
                b'{"@metadata":{"x":1e400}}': ("'@metadata.x'", "1e400"),
            }
            for body, said in cases.items():
                answer = await api.call("PUT", target, body)
                assert answer.status == 400 and all(each in json.loads(answer.body)["Message"] for each in said), answer
            batch = b'{"Commands":[{"Type":"PUT","Id":"parts/2","Document":{"weight":7E999}}]}'
            assert (await api.call("POST", "/databases/db/bulk_docs", batch)).status == 400
            body = b'{"a":1.7976931348623157e308,"b":1e-999,"c":' + b"9" * 300 + b"}"
            await api.json("PUT", target, body, 201)
            assert body[:-1] in (await api.call("GET", target)).body

    run(main())


def test_due_dates(run, open_api) -> None:
    """A text in @metadata that says when something is due must be a moment; the answer names document and text."""

    async def main() -> None:
        async with open_api() as api:
            for name in ("@expires", "@refresh", "@archive-at"):
                for value in MOMENTS + OTHERS:
                    answer = await api.call("PUT", "/databases/db/docs?id=users/1", {"@metadata": {name: value}})
                    assert answer.status == (201 if value in MOMENTS else 500), (name, value, answer)
            assert json.loads(answer.body)["Type"] == "System.InvalidOperationException"
            answer = await api.call("PUT", "/databases/db/docs?id=users/1", {"@metadata": {"@expires": "soon"}})
            assert "'users/1' is not valid: 'soon'" in json.loads(answer.body)["Message"]
            elsewhere = {"@expires": "soon", "@metadata": {"expires": "soon"}}
            await api.json("PUT", "/databases/db/docs?id=users/1", elsewhere, 201)

    run(main())


def test_the_last_spelling_of_an_id_stays(run, open_api) -> None:
    """A save spells the id; a patch and a deletion do not."""

    async def main() -> None:
        async with open_api() as api:
            docs = "/databases/db/docs?id="
            for id in ("users/ada", "users/Ada"):
                await api.json("PUT", docs + id, user("ada"), 201)
            patch = {"Type": "PATCH", "Id": "USERS/ADA", "Patch": {"Script": "this.Name = 'b'"}}
            await api.json("POST", "/databases/db/bulk_docs", {"Commands": [patch]}, 201)
            (found,) = (await api.json("GET", docs + "users/ada"))["Results"]
            assert (found["Name"], found["@metadata"]["@id"]) == ("b", "users/Ada")

    run(main())


def test_deletions_that_cannot_be_meant(run, open_api) -> None:
    """An empty change vector says that there is no document: its deletion is refused, in batches too."""

    async def main() -> None:
        async with open_api() as api:
            await api.json("PUT", "/databases/db/docs?id=users/1", user("ada"), 201)
            for id in ("users/1", "users/2"):
                assert (await api.call("DELETE", f"/databases/db/docs?id={id}", if_match='""')).status == 409
                delete = {"Type": "DELETE", "Id": id, "ChangeVector": ""}
                patch = {"Type": "PATCH", "Id": "users/1", "Patch": {"Script": "this.a = 1"}}
                for commands in ([delete], [patch, delete]):
                    assert (await api.call("POST", "/databases/db/bulk_docs", {"Commands": commands})).status == 409
            (found,) = (await api.json("GET", "/databases/db/docs?id=users/1"))["Results"]
            assert "a" not in found

    run(main())


def test_another_collection(run, open_api) -> None:
    """A document does not change its collection; the error is the client's own."""

    async def main() -> None:
        async with open_api() as api:
            await api.json("PUT", "/databases/db/docs?id=users/1", user("ada"), 201)
            body = {"@metadata": {"@collection": "Friends"}}
            answer = json.loads((await api.call("PUT", "/databases/db/docs?id=users/1", body)).body)
            assert answer["Type"].endswith(".DocumentCollectionMismatchException")
            assert answer["Message"].startswith("Changing 'users/1' from 'Users' to 'Friends' via update")

    run(main())
