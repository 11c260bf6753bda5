"""Brings the contents of attachments to the shard that needs them."""

from __future__ import annotations

from contextlib import closing

from pynori.documents.contents import Content
from pynori.documents.database import Database
from pynori.documents.uploads import Uploads
from pynori.errors import Corrupt
from pynori.sharding.shards import Instance, Shards


async def copy_contents(database: Database, shards: Shards, source: Instance, contents: list[Content]) -> None:
    """Fetch the attachment contents that the database lacks from `source`, which has received them from the client.

    The caller must hold the contents (`database.contents.held`), so that they are not deleted before they are used.
    """
    missing = await database.contents.missing(contents) if contents else ()
    for content in missing:
        with closing(Uploads(database.contents, inline_bytes_max=0)) as uploads:
            for number in range(content.chunk_count):
                await uploads.write(await shards.network.send(source, "chunk", (*content, number)))
            if (await uploads.finish()).content != content:
                raise Corrupt(f"the bytes of the content {content.hash} do not match its hash")
            await uploads.store()
