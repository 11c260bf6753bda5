"""Identities: the numbers that the server puts in the place of `users|` never meet a document, whoever stored it."""

import asyncio
import json
from typing import Any

DOCS = "/databases/db/docs?id="
BULK = "/databases/db/bulk_docs"


def user(name: str) -> dict[str, Any]:
    return {"Name": name, "@metadata": {"@collection": "Users"}}


def put(id: str, name: str) -> dict[str, Any]:
    return {"Type": "PUT", "Id": id, "ChangeVector": None, "Document": user(name)}


async def names(api: Any) -> dict[str, str]:
    found = (await api.json("GET", "/databases/db/docs?startsWith=users/"))["Results"]
    return {each["@metadata"]["@id"]: each["Name"] for each in found}


def test_numbers_with_a_document_are_passed_over(run, open_api) -> None:
    """By a PUT, by a batch, which may store the next number itself, and by who asks for a number alone."""

    async def main() -> None:
        async with open_api() as api:
            for number in (1, 2, 4):
                await api.json("PUT", f"{DOCS}Users/{number}", user("old"), 201)
            assert (await api.json("PUT", DOCS + "users|", user("a"), 201))["Id"] == "users/3"
            batch = {"Commands": [put("users|", "b"), put("users/5", "own"), put("users|", "c")]}
            answer = await api.json("POST", BULK, batch, 201)
            assert [each["@id"] for each in answer["Results"]] == ["users/6", "users/5", "users/7"]
            await api.json("PUT", DOCS + "users/8", user("old"), 201)
            assert (await api.json("POST", "/databases/db/identity/next?name=users"))["NewIdentityValue"] == 9
            assert await names(api) == {
                "Users/1": "old", "Users/2": "old", "users/3": "a", "Users/4": "old", "users/5": "own", "users/6": "b",
                "users/7": "c", "users/8": "old",
            }  # fmt: skip

    run(main())


def test_a_bulk_insert_beside_its_own_numbers(run, open_api) -> None:
    """Numbers that the same insert has stored a moment ago are passed over as well."""

    async def main() -> None:
        async with open_api() as api:
            commands = [put("users/1", "x"), put("users|", "a"), put("users/3", "y"), put("users|", "b")]
            await api.call("POST", "/databases/db/bulk_insert?id=7", json.dumps(commands).encode())
            assert await names(api) == {"users/1": "x", "users/2": "a", "users/3": "y", "users/4": "b"}

    run(main())


def test_a_long_row_of_documents(run, open_api) -> None:
    """Behind 5,000 imported documents, the next number is 5,001, and takes a few steps of the cluster."""

    async def main() -> None:
        async with open_api() as api:
            commands = [put(f"users/{number}", "old") for number in range(1, 5001)]
            await api.call("POST", "/databases/db/bulk_insert?id=7", json.dumps(commands).encode())
            assert (await api.json("PUT", DOCS + "users|", user("a"), 201))["Id"] == "users/5001"
            assert await api.json("GET", "/databases/db/debug/identities") == {"users|": 5001}

    run(main())


def test_others_who_store_the_next_numbers(run, open_api) -> None:
    """Whoever numbers on his own, at the same time, loses nothing and is not in the way."""

    async def main() -> None:
        async with open_api() as api:
            own = [api.call("PUT", f"{DOCS}users/{number}", user("own"), if_match='""') for number in range(1, 40)]
            ours = [api.json("PUT", DOCS + "users|", user("ours"), 201) for _ in range(39)]
            answers = await asyncio.gather(*(one for pair in zip(own, ours, strict=True) for one in pair))
            stored = sum(1 for answer in answers[::2] if answer.status == 201)
            found = await names(api)
            assert len(found) == stored + 39 and sum(1 for name in found.values() if name == "ours") == 39

    run(main())


def test_many_numbers_take_few_rounds_of_the_cluster(run, open_api) -> None:
    async def main() -> None:
        async with open_api() as api:
            await api.json("PUT", DOCS + "users/77", user("old"), 201)
            before = api.server.state.raft_index
            commands = [put(("users|", "Users|", "pets|")[number % 3], "new") for number in range(6_000)]
            answer = await api.json("POST", BULK, {"Commands": commands}, 201)
            ids = [each["@id"] for each in answer["Results"]]
            assert ids[:4] == ["users/1", "Users/2", "pets/1", "users/3"]
            assert [int(id[6:]) for id in ids if id[0] != "p"] == [*range(1, 77), *range(78, 4_002)]
            assert (await api.call("POST", "/databases/db/bulk_insert", commands)).status == 201
            assert (await names(api)).keys() >= {"users/77", "users/4002", "Users/8001"}
            assert api.server.state.raft_index - before < 100

    run(main())


def test_a_cluster_wide_batch_takes_its_numbers_together(run, open_api) -> None:
    """Its Raft entries do not grow with its size; the numbers ascend, pass over documents, and are told again."""

    async def main() -> None:
        async with open_api() as api:
            await api.json("POST", BULK, {"Commands": [put(f"users/{each}", "old") for each in (1, 2, 50)]}, 201)
            batch = {"TransactionMode": "ClusterWide", "Commands": [put("users|", "new"), put("cats|", "new")] * 100}
            once = [*range(3, 50), *range(51, 104)]
            for query, numbers in (("?raft-request-id=a", once), ("?raft-request-id=a", once), ("", range(104, 204))):
                before = api.server.state.raft_index
                results = (await api.json("POST", BULK + query, batch, 201))["Results"]
                assert [each["@id"] for each in results[::2]] == [f"users/{number}" for number in numbers]
                assert api.server.state.raft_index - before < 15

    run(main())
