"""Definitions of indexes: deploy, list, delete, rebuild and compare them; and the terms of their fields."""

from __future__ import annotations

import asyncio
import heapq

import msgspec
from pynori_core.index import IndexField, IndexSnapshot

from pynori.errors import InvalidArgument
from pynori.http.core.request import Request
from pynori.http.core.response import TEXT, Reply, Response, json_response
from pynori.indexes.creation_task import creation_task
from pynori.indexes.definition import IndexDefinition
from pynori.indexes.entries import LISTS_KEY, term_text
from pynori.indexes.fields import DOCUMENT_ID_FIELD
from pynori.indexes.index import Index
from pynori.letters import to_lower
from pynori.limits import INDEX_TERMS_ANSWER_MAX, INDEX_TERMS_PAGE_MAX
from pynori.queries.facts import etag_number
from pynori.runtime.scheduling import gil
from pynori.text.filters import lower
from pynori.upgrade.parts import refuse_rules_as_indexes

Term = bool | int | float | str | None
WORDS: dict[str, Term] = {"null": None, "true": True, "false": False}
LOOP_TERMS_MAX = 256  # the event loop lists a page of so many terms itself
IS_ARRAY = "_IsArray"  # behind the name of a field: RavenDB's field that tells whether it holds arrays


async def put(request: Request) -> Response:
    """Deploy index definitions in any language."""
    return await deploy(request, scripts_only=False)


async def put_scripts(request: Request) -> Response:
    """Deploy index definitions in JavaScript."""
    return await deploy(request, scripts_only=True)


async def deploy(request: Request, *, scripts_only: bool) -> Response:
    """Deploy all definitions of the body, or none when one is refused."""
    definitions = request.json_object().get("Indexes")
    if not isinstance(definitions, list) or not all(isinstance(definition, dict) for definition in definitions):
        raise InvalidArgument("the body must contain 'Indexes', a list of definitions")
    request.note(indexes=[definition.get("Name") for definition in definitions])
    refuse_rules_as_indexes(definitions)
    raft_index = await request.open_database().indexes.put(*definitions, scripts_only=scripts_only)
    return json_response(
        {"Results": [{"Index": definition["Name"], "RaftCommandIndex": raft_index} for definition in definitions]},
        status=201,
    )


def get(request: Request) -> Response:
    """Return one index definition, all definitions, or only their names."""
    indexes = request.open_database().indexes
    name = request.text("name")
    if name:
        index = indexes.get(name)
        return Response(404) if index is None else json_response({"Results": [indexes.shown(index)]})
    start = request.number("start", 0)
    page = indexes.all()[start:][: request.number("pagesize", 2**31 - 1)]
    if request.flag("namesonly"):
        return json_response({"Results": [listed.name for listed in page]})
    return json_response({"Results": [indexes.shown(listed) for listed in page]})


async def delete(request: Request) -> Response:
    """Delete an index. Deleting a missing index succeeds."""
    await request.open_database().indexes.delete(request.required("name"))
    return Response(204)


async def reset(request: Request) -> Response:
    """Rebuild an index. With `mode=SideBySide`, it serves queries until the new one has caught up."""
    name = request.required("name")
    mode = to_lower(request.text("mode"))
    if mode not in ("", "inplace", "sidebyside"):
        request.refuse_value("mode", "must be InPlace or SideBySide")
    await request.open_database().indexes.reset(name, side_by_side=mode == "sidebyside")
    return json_response({"IndexId": 0, "Index": name})


def has_changed(request: Request) -> Response:
    """Report whether deploying a definition would change the index."""
    return json_response({"Changed": request.open_database().indexes.has_changed(request.json_object())})


def csharp_definition(request: Request) -> Response:
    """Return the definition of a static index as the source of a C# class."""
    index = request.open_database().indexes.get(request.required("name"))
    if index is None:
        return Response(404)
    if not isinstance(index.definition, IndexDefinition):
        raise InvalidArgument("Can't create C# index definition from auto indexes")  # in RavenDB's words
    return Response(200, creation_task(index.definition).encode(), content_type=TEXT)


def history(request: Request) -> Response:
    """Return the earlier definitions of an index, the newest first."""
    opened = request.open_database()
    name = opened.indexes.find(request.required("name")).definition.name
    return json_response({"Index": name, "History": opened.record["IndexesHistory"].get(name, [])})


def rolling(request: Request) -> Response:
    """Return the progress of the rolling deployment of one index, or of all, on each node."""
    deployments = request.open_database().record["RollingIndexes"]
    name = to_lower(request.text("name"))
    return json_response(
        {"RollingIndexes": {key: deployment for key, deployment in deployments.items() if name in ("", to_lower(key))}}
    )


def terms(request: Request) -> Reply:
    """Return the terms of a field in order, as strings. The next page begins after the last term of this one."""
    opened = request.open_database()
    index = opened.indexes.find(request.required("name"))
    field_name, after, limit = terms_options(request)
    is_long = limit > LOOP_TERMS_MAX or field_name == DOCUMENT_ID_FIELD  # each page of ids reads all later ids
    if is_long or opened.database.cold_reads.are_likely:
        return asyncio.to_thread(terms_answer, index, field_name, after, limit)
    return terms_answer(index, field_name, after, limit)


def terms_options(request: Request) -> tuple[str, str, int]:
    """Return the field, the text of the term after which the page begins, and the size of the page."""
    field_name = request.required("field")
    limit = min(request.number("pagesize", INDEX_TERMS_ANSWER_MAX, 0, 2**31 - 1), INDEX_TERMS_ANSWER_MAX)
    return field_name, request.text("fromvalue"), limit


def terms_answer(index: Index, field_name: str, after: str, limit: int) -> Response:
    with index.read() as snapshot:
        result_etag = terms_etag(index, snapshot)
        page = terms_of(index, snapshot, field_name, after, limit)
    texts = msgspec.Raw(gil.encoded(map(term_text, page)))
    return json_response({"Terms": texts, "ResultEtag": result_etag, "IndexName": index.name})


def terms_etag(index: Index, snapshot: IndexSnapshot) -> int:
    return etag_number(index.opening, snapshot.txn_id)


def terms_of(index: Index, snapshot: IndexSnapshot, field_name: str, after: str, limit: int) -> list[Term]:
    """Return a page of the terms of a field, or of one that RavenDB would have."""
    field = find_field(snapshot, field_name)
    if field is not None:
        last = term_of(snapshot, field.number, after) if after else None
        return listed_terms(snapshot, field.number, after, last, limit)
    if field_name == DOCUMENT_ID_FIELD and not index.definition.is_map_reduce:
        return listed_ids(snapshot, after, limit)
    if field_name.endswith(IS_ARRAY) and index.definition.type.startswith("JavaScript") and limit and not after:
        listed = msgspec.json.decode(snapshot.meta(LISTS_KEY) or b"[]")
        return [True] if field_name.removesuffix(IS_ARRAY) in listed else []
    return []


def find_field(snapshot: IndexSnapshot, name: str) -> IndexField | None:
    """Return the field of a name, in any case."""
    return snapshot.field(name) or next(
        (field for field in snapshot.fields() if to_lower(field.name) == to_lower(name)), None
    )


def listed_terms(snapshot: IndexSnapshot, field: int, after: str, last: Term, limit: int) -> list[Term]:
    """Return up to `limit` terms after the term `last`, whose text is `after`. If that is empty, start at the first."""
    collected: list[Term] = []
    # Null is the first term, but `after=None` means "from the start". To continue after null, drop the first result.
    skips_null = bool(after) and last is None
    while len(collected) < limit:
        count = min(limit - len(collected), INDEX_TERMS_PAGE_MAX)
        page = snapshot.terms(field, after=last, limit=count + skips_null)
        collected += [value for value, _ in page[skips_null:]]
        if len(page) < count + skips_null:
            break
        last, skips_null = page[-1][0], page[-1][0] is None
    return collected


def listed_ids(snapshot: IndexSnapshot, after: str, limit: int) -> list[Term]:
    """Return up to `limit` ids of indexed documents that follow `after`, in lower case and in order."""
    entries = snapshot.distinct_documents(snapshot.documents_between(lower(after) or None, None, include_low=False))
    pages = (entries[start : start + INDEX_TERMS_PAGE_MAX] for start in range(0, len(entries), INDEX_TERMS_PAGE_MAX))
    return [*heapq.nsmallest(limit, (lower(id) for page in pages for id in snapshot.documents(page)))]


def term_of(snapshot: IndexSnapshot, field: int, text: str) -> Term:
    """The term with this text: a number, true, false or null if the field has that term, else a string."""
    candidates: list[Term] = []
    if text in WORDS:
        candidates.append(WORDS[text])
    for kind in (int, float):
        try:
            candidates.append(kind(text))
        except ValueError:
            continue
    return next((candidate for candidate in candidates if snapshot.count_of(field, candidate)), text)
