"""Downloads many attachments from a sharded database in one response.

Such a response is a JSON listing of the attachments, followed by their contents in the same order. Each shard sends one
for its own attachments. This module reads their listings, merges them in the order of the request, and then streams
each content from the response of its shard.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import AsyncIterator
from typing import Any

from pynori.errors import ShardUnavailable
from pynori.http.core.response import Answer, Response, StreamResponse, as_async, close_chunks, encode_json, settle
from pynori.http.handlers.attachments import named_attachments
from pynori.http.sharding.orchestrator import Orchestrator
from pynori.text.filters import lower


class _Download:
    """One shard's response."""

    def __init__(self, answer: Answer) -> None:
        assert isinstance(answer, Response | StreamResponse)
        self._chunks = iter([answer.body]) if isinstance(answer, Response) else answer.chunks
        self._rest = as_async(self._chunks)
        self._held = b""
        self.listed: deque[dict[str, Any]] = deque()

    async def _next_chunk(self) -> bytes:
        chunk = await anext(self._rest, None)
        if chunk is None:
            raise ShardUnavailable("a shard has ended its attachments early")
        return bytes(chunk)

    async def read_listing(self) -> None:
        """Read the JSON listing before the contents. Nothing marks its end, so it is parsed after each chunk."""
        while True:
            self._held += await self._next_chunk()
            try:
                _, end = json.JSONDecoder().raw_decode(self._held.decode("latin-1"))
            except json.JSONDecodeError:
                continue
            self.listed.extend(json.loads(self._held[:end])["AttachmentsMetadata"])
            self._held = self._held[end:]
            return

    async def content(self, size_bytes: int) -> AsyncIterator[bytes]:
        """Yield the next `size_bytes` of the response, which are the content of one attachment."""
        while size_bytes:
            held = self._held or await self._next_chunk()
            piece, self._held = held[:size_bytes], held[size_bytes:]
            size_bytes -= len(piece)
            yield piece

    async def close(self) -> None:
        await close_chunks(self._rest)
        await close_chunks(self._chunks)


async def get_many(orchestrator: Orchestrator) -> Answer:
    """Stream the requested attachments. If one shard has them all, forward the request to it."""
    requested = named_attachments(orchestrator.request)
    owners = [orchestrator.map.shard_of(wanted.document_id) for wanted in requested]
    shards = {shard.number: shard for shard in owners}
    if len(shards) < 2:
        return await settle(orchestrator.forward(owners[0] if owners else orchestrator.any_shard()))
    downloads: dict[int, _Download] = {}
    attachments: list[tuple[_Download, dict[str, Any]]] = []

    async def pieces() -> AsyncIterator[bytes]:
        try:
            for number, shard in shards.items():
                of_shard = [wanted for wanted, owner in zip(requested, owners, strict=True) if owner is shard]
                downloads[number] = _Download(
                    await orchestrator.send(shard, body=encode_json({"Attachments": of_shard}))
                )
                await downloads[number].read_listing()
            for wanted, owner in zip(requested, owners, strict=True):
                listed = downloads[owner.number].listed
                wanted_key = (wanted.document_id, lower(wanted.name))
                # A shard lists its attachments in the order of the request, and leaves out the missing ones.
                if listed and (listed[0]["DocumentId"], lower(listed[0]["Name"])) == wanted_key:
                    attachments.append((downloads[owner.number], listed.popleft()))
            yield b""
            yield encode_json({"AttachmentsMetadata": [details for _, details in attachments]})
            for download, details in attachments:
                async for piece in download.content(details["Size"]):
                    yield piece
        finally:
            for download in downloads.values():
                await download.close()

    stream = pieces()
    await anext(stream)  # Run up to the first `yield`, so that an error in a listing can still set the status.
    listing_size = len(encode_json({"AttachmentsMetadata": [details for _, details in attachments]}))
    return StreamResponse(stream, size_bytes=listing_size + sum(details["Size"] for _, details in attachments))
