"""A client that watches a collection hears of a deletion, although the same batch uses the id in another one."""

from tests.http.test_changes import DB, store, watching


def test_an_id_that_moves_to_another_collection(run, open_api) -> None:
    """The old collection hears of the deletion, and the new one of the document."""

    async def main() -> None:
        async with open_api() as api:
            await store(api, ["u/2"])
            async with watching(api, "collection users") as old, watching(api, "collection Vs") as new:
                put = {"Type": "PUT", "Id": "u/2", "Document": {"@metadata": {"@collection": "Vs"}}}
                await api.json("POST", f"{DB}/bulk_docs", {"Commands": [{"Type": "DELETE", "Id": "u/2"}, put]}, 201)
                assert await old.values(1, "Type", "Id", "CollectionName") == [("Delete", "u/2", "Users")]
                assert await new.values(1, "Type", "Id", "CollectionName") == [("Put", "u/2", "Vs")]
                for client in (old, new):
                    await client.command("watch-doc other")

    run(main())
