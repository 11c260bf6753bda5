"""Numbers for new ids: cluster-wide identities, as in users/1, and HiLo ranges, from which clients make their own ids.

An identity is a counter in the cluster's state, so each number is given out only once. But a user may already have
stored a document under such an id by hand, which the cluster does not know. So the writing node skips numbers that have
a document, and writes with the condition that none exists. If another write was faster, it takes the next number.

A cluster-wide batch may be sent twice, and must get the same ids both times. The functions named `..._repeatably`
therefore take each number under a request id that is derived from that of the batch.

Throughout, `beside` holds the keys of ids that are about to be written, and so are not free.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Container, Iterator, Mapping, Sequence
from hashlib import sha256
from itertools import compress

from pynori import limits
from pynori.documents.database import Database
from pynori.documents.hilo import Reservation
from pynori.documents.number_search import existing, search
from pynori.documents.numbers import free_from
from pynori.documents.view import key
from pynori.errors import ConcurrencyError, InvalidArgument
from pynori.http.batch.batch_command import IDENTITY_SUFFIX
from pynori.http.core.request import OWN_SITES, Request
from pynori.http.core.response import Deferred, Reply, Response, json_response
from pynori.runtime.scheduling import gil
from pynori.text.filters import lower


async def take_next(request: Request) -> Response:
    """Reserve the next number of an identity."""
    database = request.open_database().database
    value = await take_free(request, database, request.required("name"), request.raft_request_id())
    return json_response({"NewIdentityValue": value})


async def take_free(request: Request, database: Database, name: str, request_id: str = "") -> int:
    """Take numbers of an identity until one has no document, and return that number."""
    identities = request.server.state.identities
    prefix = name.removesuffix(IDENTITY_SUFFIX) + database.id_separator
    value = await identities.take(request.database_name, name, request=request_id)
    for _ in range(limits.IDENTITY_TRIES_MAX):
        free = await _free_from(database, prefix, value)
        if free == value:
            return value
        await identities.seed(request.database_name, name, free - 1)
        value = await identities.take(request.database_name, name)
    raise too_fast(name)


async def _free_from(database: Database, prefix: str, first: int) -> int:
    return await search(database, lambda documents: free_from(documents, prefix, "", first))


async def _are_free(database: Database, prefix: str, numbers: range, beside: Container[bytes]) -> list[bool]:
    """Return for each number whether its id has no document, and is not about to get one."""
    ids = await _run_by_size(len(numbers), lambda: [f"{prefix}{number}" for number in numbers])
    stored = await existing(database, ids)
    pairs = zip(ids, stored, strict=True)
    return await _run_by_size(len(ids), lambda: [not is_stored and key(id) not in beside for id, is_stored in pairs])


async def resolve_identity(request: Request, database: Database, id: str, beside: Container[bytes] = ()) -> str:
    """`users|` becomes the id with the next free number, such as users/7.

    beside: keys of ids that are about to be written, and so are not free.
    """
    number = await _take_one(request, database, id, beside)
    return f"{id.removesuffix(IDENTITY_SUFFIX)}{database.id_separator}{number}"


async def _take_one(request: Request, database: Database, name: str, beside: Container[bytes]) -> int:
    while True:
        number = await take_free(request, database, name)
        if key(f"{name.removesuffix(IDENTITY_SUFFIX)}{database.id_separator}{number}") not in beside:
            return number


async def resolve_identities(
    request: Request, database: Database, names: Sequence[str], beside: Container[bytes] = ()
) -> list[str]:
    """Return an id for each name, as `resolve_identity` would, but take the numbers from the cluster in ranges."""
    separator = database.id_separator
    counts = await _run_by_size(
        len(names), lambda: Counter(name for name in names)
    )  # a generator lets other threads run
    spellings: dict[str, list[str]] = {}
    for name in counts:
        spellings.setdefault(lower(name), []).append(name)
    numbers: dict[str, Iterator[int]] = {}
    for alike in spellings.values():
        taken = await _take_many(request, database, alike[0], sum(counts[name] for name in alike), beside)
        numbers |= dict.fromkeys(alike, iter(taken))

    def ids() -> list[str]:
        return [f"{name.removesuffix(IDENTITY_SUFFIX)}{separator}{next(numbers[name])}" for name in names]

    return await _run_by_size(len(names), ids)


async def _take_many(
    request: Request, database: Database, name: str, count: int, beside: Container[bytes]
) -> list[int]:
    """Take `count` numbers of an identity that have no documents."""
    identities = request.server.state.identities
    prefix = name.removesuffix(IDENTITY_SUFFIX) + database.id_separator
    free_numbers: list[int] = []

    while wanted := min(count - len(free_numbers), limits.IDENTITY_COUNT_MAX):
        first = await identities.take(request.database_name, name, wanted)
        numbers = range(first, first + wanted)
        free_numbers += compress(numbers, await _are_free(database, prefix, numbers, beside))
        if len(free_numbers) < count:  # `_take_one` skips a long run of existing documents in one step
            free_numbers.append(await _take_one(request, database, name, beside))
    return free_numbers


async def _run_by_size[Result](count: int, work: Callable[[], Result]) -> Result:
    """Run `work` on `count` ids, in a thread if they are many."""
    return await gil.run(count > limits.GIL_STEP_ITEMS, work)


async def _take_one_repeatably(
    request: Request, database: Database, name: str, place: int, beside: Container[bytes]
) -> int:
    """Take a free number, in such a way that a repetition of the request gets the same one.

    `place` is the position of the command in the request. Each attempt has a request id made from it.
    """
    batch_request_id = request.raft_request_id()
    identities = request.server.state.identities
    prefix = name.removesuffix(IDENTITY_SUFFIX) + database.id_separator
    stem = f"{_stem_of(batch_request_id)}/{place}"
    for attempt in range(limits.IDENTITY_TRIES_MAX):
        value = await identities.take(request.database_name, name, request=f"{stem}/{attempt}")
        if identities.was_done(f"{stem}/{attempt + 1}"):
            continue  # This is a repetition, and the first request did not keep this number.
        free = await _free_from(database, prefix, value)
        while key(f"{prefix}{free}") in beside:
            free += 1
        # If the batch is already done, the number has a document because the first request has stored it.
        if free == value or identities.was_done(batch_request_id):
            return value
        await identities.seed(request.database_name, name, free - 1)
    raise too_fast(name)


async def resolve_all_repeatably(
    request: Request, database: Database, names: Mapping[int, str], beside: Container[bytes]
) -> dict[int, str]:
    """As `resolve_identities` for the names at several places, but a repetition of the request gets the same ids."""
    if not request.raft_request_id():
        return dict(zip(names, await resolve_identities(request, database, list(names.values()), beside), strict=True))
    places_of: dict[str, list[int]] = {}
    for place, name in names.items():
        places_of.setdefault(lower(name), []).append(place)
    ids, separator = {}, database.id_separator
    for places in places_of.values():
        numbers = await _take_repeatably(request, database, names[places[0]], places, beside)
        for place, number in zip(places, sorted(numbers), strict=True):
            ids[place] = f"{names[place].removesuffix(IDENTITY_SUFFIX)}{separator}{number}"
    return ids


async def _take_repeatably(
    request: Request, database: Database, name: str, places: list[int], beside: Container[bytes]
) -> list[int]:
    """Take a number for each position in `places`, in such a way that a repetition of the request gets the same ones.

    The first number is taken alone, which skips any long run of existing documents. The others are taken as one range.
    If one of them is not free, its replacement is taken under a request id of its own, by which a repetition finds it.
    """
    identities, batch_request_id = request.server.state.identities, request.raft_request_id()
    prefix = name.removesuffix(IDENTITY_SUFFIX) + database.id_separator
    stem, other_places = _stem_of(batch_request_id), places[1:]

    async def take_one(place: int) -> int:
        return await _take_one_repeatably(request, database, name, place, beside)

    numbers = [await take_one(places[0])]
    if not other_places:
        return numbers
    first = await identities.take(
        request.database_name, name, len(other_places), f"{stem}/{places[0]}+{len(other_places)}"
    )
    for step in gil.in_steps(enumerate(other_places, first)):
        are_free = await _are_free(database, prefix, range(step[0][0], step[-1][0] + 1), beside)
        for (number, place), is_free in zip(step, are_free, strict=True):
            is_replaced = identities.was_done(f"{stem}/{place}/0") or not (
                is_free or identities.was_done(batch_request_id)
            )
            numbers.append(await take_one(place) if is_replaced else number)
        await asyncio.sleep(0)
    return numbers


def _stem_of(request_id: str) -> str:
    """Return the common beginning of the request ids that are derived from a batch's request id."""
    return sha256(request_id.encode(errors="surrogatepass")).hexdigest()[:32]


async def write_identified[Result](
    request: Request, database: Database, names: Sequence[str], write: Callable[[Sequence[str]], Awaitable[Result]],
    beside: Container[bytes] = (),
) -> Result:  # fmt: skip
    """Call `write` with a new id for each name, such as `users|`, and retry with other ids if some are in use.

    `write` must be atomic, and must raise ConcurrencyError if one of the documents exists.
    """
    ids = await resolve_identities(request, database, names, beside)
    for _ in range(limits.IDENTITY_TRIES_MAX):
        try:
            return await write(ids)
        except ConcurrencyError:
            taken = list(compress(range(len(ids)), await existing(database, ids)))
            if not taken:
                raise
        replacements = await resolve_identities(request, database, [names[position] for position in taken], beside)
        for position, id in zip(taken, replacements, strict=True):
            ids[position] = id
    raise too_fast(names[0])


def too_fast(name: str) -> ConcurrencyError:
    return ConcurrencyError(
        f"other clients keep storing documents under the next numbers of {name} (IDENTITY_TRIES_MAX). Try again."
    )


async def seed(request: Request) -> Response:
    """Set the number of an identity."""
    request.open_database()
    name = request.required("name")
    if "value" not in request.query:
        raise InvalidArgument("Query string value 'value' is mandatory, but wasn't specified.")
    value = request.number("value", 0, minimum=-(2**63))
    new_value = await request.server.state.identities.seed(
        request.database_name, name, value, request.flag("force"), request.raft_request_id()
    )
    return json_response({"NewSeedValue": new_value})


def list_all(request: Request) -> Response:
    """Return the last number of each identity."""
    request.open_database()
    return json_response(request.server.state.identities.last(request.database_name))


def next_range(request: Request) -> Reply:
    """Reserve a range of numbers for new ids (HiLo), or with `untagged=true` for ids that end with their number."""
    if request.fields.get(b"sec-fetch-site", b"none") not in OWN_SITES:  # a GET that writes, which any page can send
        request.refuse("a page of another origin may not change anything on this server")
    opened = request.open_database()
    if opened.strong is not None:
        return _next_agreed_range(request)
    reservation = _reserve_range(request, opened.database, opened.database.id_tag)
    return Deferred(reservation.high, lambda high: json_response(reservation.range_up_to(high)))


async def _next_agreed_range(request: Request) -> Response:
    """Reserve a range of a strong database, under the tag that its members share.

    After a conversion, that tag belongs to one node again. So a range that has waited for one is left unused.
    """
    opened = request.open_database()
    if (instance := opened.strong) is not None:
        reservation = _reserve_range(request, opened.database, instance.hilo_tag)
        high = await reservation.high
        if opened.strong is instance:
            return json_response(reservation.range_up_to(high))
    reservation = _reserve_range(request, opened.database, opened.database.id_tag)
    return json_response(reservation.range_up_to(await reservation.high))


def _reserve_range(request: Request, database: Database, node_tag: str) -> Reservation:
    return database.reserve_hilo(
        request.required("tag"),
        request.number("lastbatchsize", 0),
        request.text("lastrangeat") or None,
        request.text("identitypartsseparator") or database.id_separator,
        request.number("lastmax", 0),
        "" if request.flag("untagged") else node_tag,
    )


def return_range(request: Request) -> Response | Deferred:
    """Return the unused end of a HiLo range."""
    database = request.open_database().database
    tag = request.required("tag")
    end = request.number("end", 0)
    last = request.number("last", 0)
    if database.is_hilo_overtaken(tag, end):
        return Response(204)
    return Deferred(database.return_hilo(tag, end, last), lambda _: Response(204))
