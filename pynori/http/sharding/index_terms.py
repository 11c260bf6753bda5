"""Lists the terms of a field over all shards, in the order in which one index would have them.

Each shard returns its next page of terms, and the orchestrator sorts the pages in a temporary in-memory index. The
terms of a map-reduce index come instead from one shard, which merges the groups of all.

An index keeps only the beginning of a long string as its text, so different strings may have the same text. The shards
also send the keys of such *long terms*, and the text is listed once for each distinct key.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import closing
from functools import partial
from typing import Any, Final

from pynori_core.index import IndexSnapshot, IndexStore

from pynori.http.core.response import Answer, Response, json_response, settle
from pynori.http.handlers.indexes import (
    Term,
    find_field,
    listed_terms,
    term_of,
    terms_answer,
    terms_etag,
    terms_of,
    terms_options,
)
from pynori.http.sharding.aggregates import is_map_reduce
from pynori.http.sharding.orchestrator import Orchestrator
from pynori.indexes.entries import term_text
from pynori.indexes.long_terms import check_keys, may_be_cut, terms_with_text
from pynori.queries.facts import etag_number
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.server import Server
from pynori.server.sharding.merged_queries import merged_groups

FIND_TERM: Final = "find term"
TERMS: Final = "terms"
GROUP_TERMS: Final = "group terms"

LongKeys = dict[str, list[bytes | None]]  # by text, the key of each `LongTerm`


async def terms(orchestrator: Orchestrator) -> Answer:
    """Return the terms of a field in order, as strings."""
    request, shards, all_shards = orchestrator.request, orchestrator.shards, orchestrator.map.all_shards()
    name = request.required("name")
    if is_map_reduce(orchestrator, name) is None:
        await request.server.databases.catch_up("")
    has_groups = is_map_reduce(orchestrator, name)
    if has_groups is None or len(all_shards) == 1:
        return await settle(orchestrator.forward(orchestrator.any_shard()))
    field, after, limit = terms_options(request)
    if has_groups:
        return Response(200, await shards.call(orchestrator.any_shard(), GROUP_TERMS, name, field, after, limit))
    # Only a shard that has the last term of the previous page knows whether its text stands for a number.
    meanings = await shards.call_each(all_shards, FIND_TERM, name, field, after) if after else []
    last = next((term for term in meanings if not isinstance(term, str)), after or None)
    pages = await shards.call_each(all_shards, TERMS, name, field, after, last, limit)
    is_typed = any(is_typed for _, _, is_typed, _, _ in pages)
    texts = await asyncio.to_thread(_first_terms, [page for *_, page, _ in pages], is_typed, limit)
    if long_keys := [keys for *_, keys in pages if keys]:
        texts = await asyncio.to_thread(_repeat_long_texts, texts, long_keys, limit)
    etag = etag_number([page_etag for _, page_etag, *_ in pages], [shard.group_id for shard in all_shards])
    return json_response({"Terms": texts, "ResultEtag": etag, "IndexName": pages[0][0]})


def _first_terms(pages: Sequence[list[Term]], is_typed: bool, limit: int) -> list[str]:
    """Return the first terms of some pages. The engine orders them, since strings may stand for times."""
    with closing(IndexStore.create(None)) as store:
        with store.write() as writer:
            field = writer.field("terms", exact=True, typed=is_typed)
            for number, page in enumerate(pages):
                writer.put(str(number), [{field: page}])
        with store.read() as snapshot:
            return list(map(term_text, listed_terms(snapshot, field, "", None, limit)))


def _repeat_long_texts(texts: list[str], of_shards: Sequence[LongKeys], limit: int) -> list[str]:
    """Return the texts, each long one as often as there are different strings that begin with it."""
    repeated: list[str] = []
    for text in texts:
        if len(repeated) >= limit:
            break
        keys = [key for long_keys in of_shards for key in long_keys.get(text, ())]
        check_keys(text, keys)
        repeated += [text] * (len(set(keys)) or 1)
    return repeated[:limit]


def _long_keys(snapshot: IndexSnapshot, field: int, page: list[Term], after: str) -> LongKeys:
    texts = dict.fromkeys(term for term in page if may_be_cut(term))
    long_keys = {text: [term.key for term in terms_with_text(snapshot, field, text)] for text in texts}
    if after in long_keys and snapshot.count_of(field, after):
        del long_keys[after][0]  # the string that is this text and no more was on the previous page
    return long_keys


def _find_term(opened: OpenDatabase, name: str, field_name: str, text: str) -> Term:
    with opened.indexes.find(name).read() as snapshot:
        field = find_field(snapshot, field_name)
        return text if field is None else term_of(snapshot, field.number, text)


async def _terms(opened: OpenDatabase, name: str, field_name: str, after: str, last: Term, limit: int) -> Any:
    """Return a shard's page as (index name, etag, whether the field is typed, terms, keys of long terms)."""
    index = opened.indexes.find(name)

    def read() -> Any:
        with index.read() as snapshot:
            etag = terms_etag(index, snapshot)
            field = find_field(snapshot, field_name)
            if field is None:
                return index.name, etag, False, terms_of(index, snapshot, field_name, after, limit), {}
            page = listed_terms(snapshot, field.number, after, last, limit)
            return index.name, etag, not field.text, page, _long_keys(snapshot, field.number, page, after)

    return await asyncio.to_thread(read)


async def _group_terms(server: Server, opened: OpenDatabase, name: str, field: str, after: str, limit: int) -> bytes:
    index = await merged_groups(server, opened, name)
    return (await asyncio.to_thread(terms_answer, index, field, after, limit)).body


def register(server: Server) -> None:
    calls = server.sharding.calls
    calls.register(FIND_TERM, _find_term)
    calls.register(TERMS, _terms)
    calls.register(GROUP_TERMS, partial(_group_terms, server))
