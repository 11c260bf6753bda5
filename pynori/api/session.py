"""`Session`, a unit of work: it returns one object for each id, notices changes, and saves them in one transaction.

For each object, a `Tracked` remembers the version that it was read from (`tracking.py`). A save is refused if somebody
else has since changed a document that the session writes. Only one thread may use a session at a time.

Every load and RQL query is first queued (`_later`). When one of them is needed, all queued ones are sent in a single
request. That is how the `lazy_` methods work.

`Database.transaction` uses a session with `guards_reads`. Such a session records the version of every document that it
reads in `_first_read`, and its save checks those too, even if they are not written.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cached_property, partial
from types import TracebackType
from typing import TYPE_CHECKING, Any, Generic, Self, TypeVar, overload

import msgspec

from pynori import limits
from pynori.api import frameworks, queries
from pynori.api.backend import Command, Connected, Load, Query, Question, Transaction
from pynori.api.collection import Collection, collection_of, several
from pynori.api.document import Document
from pynori.api.documents import Documents
from pynori.api.hooks import DocumentEvent, Hooks, QueryEvent
from pynori.api.models import Key
from pynori.api.names import collection_of_id, folded, is_possible_id
from pynori.api.records import Stored, metadata_of
from pynori.api.results import Answer, Results, fresh_answer, read_answer, received
from pynori.api.tracking import Differences, Tracked
from pynori.errors import ConcurrencyError, InvalidArgument, LimitExceeded, PynoriError

if TYPE_CHECKING:
    from pynori.api.querying.assignments import Assignments
    from pynori.api.querying.conditions import Condition
    from pynori.api.querying.selection import Selection

T = TypeVar("T")
Kind = str | type[Any] | Collection[Any]  # what `Database.collection` takes, or gives
Paths = str | Sequence[str]


class Lazy(Generic[T]):
    """A deferred read. It is sent with the session's next request, together with all other deferred reads."""

    def __init__(self, compute: Callable[[], T]) -> None:
        self._compute = compute

    def __repr__(self) -> str:
        return f"Lazy({self.value!r})" if "value" in vars(self) else "Lazy(pending)"

    @cached_property
    def value(self) -> T:
        """The result of the read. The first access sends the request if it has not been sent yet."""
        return self._compute()


class Session:
    """A unit of work, as returned by `Database.session`. It is not thread-safe.

    A session returns the same object each time an id is loaded, detects changes to its objects, and saves them in one
    transaction at the end of its `with` block, unless the block raises. The `kind` argument of its methods is a
    class, a collection name or a `Collection`.

    Attributes:
        hooks: The hooks of this session.
        requests: The number of requests made so far.
    """

    def __init__(self, database: Connected, hooks: Hooks, requests_max: int | None, guards_reads: bool = False) -> None:
        self.hooks = hooks
        self.requests = 0
        self._database = database
        self._requests_max = requests_max
        # The next three dicts are keyed by lower-case id.
        self._known: dict[str, Stored | None] = {}  # what was read; None: there is no such document
        self._tracked: dict[str, Tracked] = {}
        self._deleted: dict[str, tuple[Command, DocumentEvent]] = {}
        self._by_object: dict[int, Tracked] = {}
        # The queued questions, each with the list that will receive its response.
        self._waiting: list[tuple[Question, list[bytes]]] = []
        self._guards_reads = guards_reads
        # For a transaction: the change vector at each document's first read, or "" if it did not exist.
        self._first_read: dict[str, str] = {}

    def __repr__(self) -> str:
        return f"Session({len(self._tracked)} objects, {self.requests} requests)"

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if kind is None:
            self.save()

    # ---- reads

    @overload
    def get(self, kind: str, id: Key, *, include: Paths = ()) -> Document | None: ...
    @overload
    def get(self, kind: type[T] | Collection[T], id: Key, *, include: Paths = ()) -> T | None: ...
    def get(self, kind: Kind, id: Key, *, include: Paths = ()) -> Any:
        """Return the object with this id, or `None`.

        Args:
            kind: The class or collection.
            id: The document id.
            include: Fields that contain ids of related documents, which are loaded in the same request.
        """
        return self._load(kind, [id], include)()[0]

    @overload
    def get_many(self, kind: str, ids: Iterable[Key], *, include: Paths = ()) -> list[Document | None]: ...
    @overload
    def get_many(self, kind: type[T] | Collection[T], ids: Iterable[Key], *, include: Paths = ()) -> list[T | None]: ...
    def get_many(self, kind: Kind, ids: Iterable[Key], *, include: Paths = ()) -> list[Any]:
        """Return the objects with these ids, in order, in one request. A missing document gives `None`."""
        return self._load(kind, several(ids), include)()

    @overload
    def query(self, kind: str, condition: Condition | str = "", /, **parameters: Any) -> Results[Document]: ...
    @overload
    def query(
        self, kind: type[T] | Collection[T], condition: Condition | str = "", /, **parameters: Any
    ) -> Results[T]: ...
    def query(self, kind: Kind, condition: Condition | str = "", /, **parameters: Any) -> Results[Any]:
        """Run a query by RQL or a field expression, and track the results. It does not see unsaved changes."""
        return self._query(kind, condition, parameters, None)()

    @overload
    def where(self, kind: str, /, *conditions: Condition | str, **parameters: Any) -> Selection[Document]: ...
    @overload
    def where(
        self, kind: type[T] | Collection[T], /, *conditions: Condition | str, **parameters: Any
    ) -> Selection[T]: ...
    def where(self, kind: Kind, /, *conditions: Condition | str, **parameters: Any) -> Selection[Any]:
        """Select documents as `Collection.where` does, and track the results.

        The selection finds stored documents, not unsaved changes. Its `update`, `claim` and `delete` change the objects
        of the session, so they take effect with `save`.
        """
        from pynori.api.querying.selection import Selection

        frameworks.teach(Selection)
        return Selection(self._collection(kind), _Scope(self)).where(*conditions, **parameters)

    @overload
    def lazy_get(self, kind: str, id: Key, *, include: Paths = ()) -> Lazy[Document | None]: ...
    @overload
    def lazy_get(self, kind: type[T] | Collection[T], id: Key, *, include: Paths = ()) -> Lazy[T | None]: ...
    def lazy_get(self, kind: Kind, id: Key, *, include: Paths = ()) -> Lazy[Any]:
        """Defer a `get` until the session's next request."""
        load = self._load(kind, [id], include)
        return Lazy(lambda: load()[0])

    @overload
    def lazy_query(
        self, kind: str, condition: Condition | str = "", /, **parameters: Any
    ) -> Lazy[Results[Document]]: ...
    @overload
    def lazy_query(
        self, kind: type[T] | Collection[T], condition: Condition | str = "", /, **parameters: Any
    ) -> Lazy[Results[T]]: ...
    def lazy_query(self, kind: Kind, condition: Condition | str = "", /, **parameters: Any) -> Lazy[Any]:
        """Defer an RQL `query` until the session's next request. An expression runs by itself, at first use."""
        return Lazy(self._query(kind, condition, parameters, None))

    def lazy_count(self, kind: Kind, condition: Condition | str = "", /, **parameters: Any) -> Lazy[int]:
        """Defer counting the matches of a condition, as `lazy_query` does."""
        if not isinstance(condition, str):
            return Lazy(self.where(kind, condition, **parameters).count)
        query = self._query(kind, condition, parameters, 0)
        return Lazy(lambda: query().total)

    def _collection(self, kind: Kind) -> Documents[Any]:
        return (kind if isinstance(kind, Collection) else collection_of(self._database, kind)).documents

    def _load(self, kind: Kind, keys: Iterable[Key], include: Paths) -> Callable[[], list[Any]]:
        """Queue a load of the keys that the session does not know yet, and return a function that gives all their
        objects.
        """
        collection = self._collection(kind)
        ids_by_key = [collection.ids_for(key) for key in keys]  # A short key may name either of two ids.
        ids_to_load = {folded(id): id for ids in ids_by_key for id in ids if include or not self._has(folded(id))}
        paths = (include,) if isinstance(include, str) else tuple(include)
        get_response = self._later(Load(tuple(ids_to_load.values()), paths)) if ids_to_load else None

        def objects() -> list[Any]:
            if get_response is not None:
                answer = read_answer(get_response())
                loaded = {folded(stored.id): stored for stored in map(received, answer.results) if stored is not None}
                self._note({key: loaded.get(key) for key in ids_to_load})
                self._note_included(answer.includes)
            return [self._object_among(collection, ids) for ids in ids_by_key]

        return objects

    def _has(self, key: str) -> bool:
        return key in self._tracked or key in self._known or key in self._deleted

    def _note_included(self, included: Mapping[str, msgspec.Raw]) -> None:
        self._note({folded(id): received(text) for id, text in included.items()})

    def _note(self, read: Mapping[str, Stored | None]) -> None:
        """Remember the documents that were read, by lower-case id, and have a transaction check their versions."""
        self._known.update(read)
        if self._is_guarded:
            for key, stored in read.items():
                self._guard_read(key, "" if stored is None else stored.change_vector)

    @property
    def _is_guarded(self) -> bool:
        """Whether the session belongs to a transaction, or is an ordinary one that is used inside a transaction's
        function.
        """
        return self._guards_reads or self._database.is_in_transaction()

    def _guard_read(self, id: str, change_vector: str) -> None:
        """Have the commit of this session's transaction, or of the surrounding one, check a version that was read."""
        if self._guards_reads:
            if change_vector or is_possible_id(id):
                self._first_read.setdefault(folded(id), change_vector)
        elif (running := self._database.running_transaction()) is not None:
            running.note_outside(id, change_vector)

    def _make_room_for_writes(self, outside_ids: set[str]) -> None:
        """If the commit would have too many commands, drop its checks of the documents that were read without the
        session.
        """
        if len(self._first_read) + len(self._tracked) + len(self._deleted) > limits.BATCH_COMMANDS_MAX:
            for key in outside_ids - self._known.keys():
                self._first_read.pop(key, None)

    def _object_among(self, collection: Documents[Any], ids: Iterable[str]) -> Any:
        """Return the session's object for the first of these ids that has one, or None."""
        for id in ids:
            if (value := self._object_at(collection, folded(id))) is not None:
                return value
        return None

    def _object_at(self, collection: Documents[Any], key: str) -> Any:
        """Return the session's object for a lower-case id in a collection, or None. A loaded document is tracked from
        now on.
        """
        if (tracked := self._tracked.get(key)) is not None:
            if folded(tracked.collection.name) != folded(collection.name):
                return None
            if tracked.collection.model is not collection.model:
                raise InvalidArgument(f"'{tracked.id}' is already in the session as a {type(tracked.value).__name__}")
            return tracked.value
        stored = self._known.get(key)
        if stored is None or key in self._deleted or not collection.holds(stored):
            return None
        return self._track(Tracked(stored.id, collection.model.read(stored), collection, stored)).value

    def _track(self, tracked: Tracked) -> Tracked:
        self._tracked[folded(tracked.id)] = self._by_object[id(tracked.value)] = tracked
        return tracked

    def _query(
        self, kind: Kind, condition: Condition | str, parameters: dict[str, Any], page_size: int | None
    ) -> Callable[[], Results[Any]]:
        """Prepare a query, and return a function that gives its results. A `page_size` of 0 only counts."""
        if not isinstance(condition, str):
            return self.where(kind, condition, **parameters).all
        collection = self._collection(kind)
        options = self._database.options
        event = QueryEvent(queries.over(collection.name, condition), parameters)
        for hook in self.hooks.before_query:
            hook(event)
        text = collection.translated(event.text, event.parameters)
        request = queries.request(text, event.parameters, options, page_size)
        sources = queries.sources_of(text, is_count=page_size == 0) if self._guards_reads else None
        get_response = None if sources else self._later(request)

        def results() -> Results[Any]:
            if get_response is not None:
                answer = fresh_answer(get_response(), options)
            else:
                assert sources is not None
                guard = queries.request(sources, queries.used_in(sources, event.parameters), options)
                source_answer, answer = self._ask_at_one_moment([(sources, guard), (text, request)])
                self._guard(source_answer)
            self._guard(answer)
            query_results = Results(answer, partial(self._found, collection), collection.model.kind)
            query_results.read_related = self._related
            iter(query_results)  # Build the objects now, so that the session tracks them.
            return query_results

        return results

    def _ask_at_one_moment(self, requests: Sequence[tuple[str, Query]]) -> list[Answer]:
        """Run queries, each given with its RQL, on the same documents.

        If the database cannot ensure that, they run in order. So the documents that a result depends on come first, and
        any later change to one of them fails the commit.
        """
        from pynori.api.querying.one_moment import OneMoment

        self._count_request()
        options = self._database.options
        backend = self._database.backend
        if options.allow_stale:
            return [read_answer(backend.ask_for_session([query])[0]) for _, query in requests]
        moment = OneMoment(backend, is_latest=True)
        return moment.run(lambda: [fresh_answer(moment.ask(text, query), options) for text, query in requests])

    def _guard(self, answer: Answer) -> None:
        """Note the included documents. A transaction also notes the version of each result, even of a projection."""
        self._note_included(answer.includes)
        if not self._is_guarded:
            return
        for version in map(metadata_of, answer.results):
            if version.id and version.change_vector:
                self._guard_read(version.id, version.change_vector)

    def _found(self, collection: Documents[Any], stored: Stored) -> Any:
        """Note a document that a query has returned, and return the session's object for it, if it has one.

        If it has none, because it has deleted the document for example, an untracked object is returned.
        """
        self._note({folded(stored.id): stored})
        tracked = self._object_at(collection, folded(stored.id))
        return collection.model.read(stored) if tracked is None else tracked

    def _related(self, kind: type[Any], stored: Stored) -> Any:
        name = stored.collection
        collection = collection_of(self._database, kind, name) if kind not in (dict, Document) else name
        return self._object_at(self._collection(collection), folded(stored.id))

    def _later(self, question: Question) -> Callable[[], bytes]:
        """Queue a question, and return a function that gives its response.

        If the question has not been sent yet, that function sends it together with all other queued ones.
        """
        answer: list[bytes] = []
        self._waiting.append((question, answer))

        def answered() -> bytes:
            if not answer:
                others = [(other, slot) for other, slot in self._waiting if slot is not answer]
                self._waiting = []
                try:
                    self._ask([(question, answer), *others])
                except PynoriError:
                    if not others:
                        raise
                    self._ask([(question, answer)])  # the error may be that of another question
            return answer[0]

        return answered

    def _ask(self, waiting: list[tuple[Question, list[bytes]]]) -> None:
        self._count_request()
        texts = self._database.backend.ask_for_session([question for question, _ in waiting])
        for (_, answer), text in zip(waiting, texts, strict=True):
            answer.append(text)

    def _count_request(self) -> None:
        if self._requests_max is not None and self.requests >= self._requests_max:
            raise LimitExceeded(
                f"the session has made {self.requests} requests (SESSION_REQUESTS_MAX). Combine reads with "
                "get_many() or include=, or pass a higher requests_max to db.session()."
            )
        self.requests += 1

    # ---- writes

    def put(self, value: Any, *, id: Key | None = None, collection: Kind | None = None) -> str:
        """Add an object to be stored by `save`, and return its id.

        An existing document with that id is replaced. A dict needs `collection`, or an id such as `"users/1"`.
        """
        already_tracked = self._tracked_of(value)
        if already_tracked is not None:
            if id is not None and folded(already_tracked.id) not in map(folded, already_tracked.collection.ids_for(id)):
                raise InvalidArgument(f"this object is already in the session as '{already_tracked.id}'")
            return already_tracked.id
        documents = self._collection_for(value, id, collection)
        whole_id = documents.given_id(value, id)
        is_generated = whole_id.endswith("/")
        if is_generated:
            whole_id = self._database.backend.new_id(whole_id, self)
        documents.model.note_id(value, {}, whole_id)
        key = folded(whole_id)
        if (earlier := self._tracked.get(key)) is not None:
            self._forget(earlier)
            earlier.value = value
            earlier.collection = documents
            return self._track(earlier).id
        tracked = self._track(Tracked(whole_id, value, documents, None))
        if is_generated:
            tracked.expected = ""  # The write must not replace a document.
            tracked.is_generated = True
        elif key in self._known and key not in self._deleted:
            stored = self._known[key]
            tracked.expected = "" if stored is None or documents.has_expired(stored) else stored.change_vector
        elif self._first_read.get(key) and key not in self._deleted:  # The transaction has read it without the session.
            stored = self._database.backend.read_latest(whole_id)
            tracked.expected = "" if stored is not None and documents.has_expired(stored) else None
        return whole_id

    def _collection_for(self, value: Any, id: Key | None, kind: Kind | None) -> Documents[Any]:
        if not isinstance(value, Mapping) and (kind is None or isinstance(kind, str)):
            return collection_of(self._database, type(value), kind).documents
        if kind is None:
            kind = value.collection if isinstance(value, Document) else collection_of_id(str(id))
        if kind is None:
            raise InvalidArgument("a dict needs collection= or an id with a collection prefix, such as 'users/1'")
        return self._collection(kind)

    def delete(self, what: object) -> None:
        """Mark an object of this session, or the document with a full id, to be deleted by `save`."""
        tracked = self._tracked.get(folded(what)) if isinstance(what, str) else self._required(what)
        if tracked is None:
            self._deleted.setdefault(folded(str(what)), (Command(str(what), None), DocumentEvent(str(what), None, {})))
            return
        self._forget(tracked)
        if tracked.expected != "":  # Otherwise the object was never saved, and its id is known to be free.
            self._deleted.setdefault(folded(tracked.id), (Command(tracked.id, None, tracked.expected), tracked.event()))

    def _forget(self, tracked: Tracked) -> None:
        del self._tracked[folded(tracked.id)], self._by_object[id(tracked.value)]

    def _tracked_of(self, value: object) -> Tracked | None:
        return self._by_object.get(id(value))

    def _required(self, value: object) -> Tracked:
        tracked = self._tracked_of(value)
        if tracked is None:
            raise InvalidArgument(f"this {type(value).__name__} is not in the session. Get or put it first.")
        return tracked

    def id_of(self, value: object) -> str:
        """Return the id of an object that this session tracks."""
        return self._required(value).id

    def metadata(self, value: object) -> dict[str, Any]:
        """Return the metadata of an object that this session tracks. Changes to it are saved."""
        return self._required(value).metadata

    def changes(self) -> dict[str, Differences | None]:
        """Return the unsaved changes by id: `{field: (old, new)}` for a write, and `None` for a delete."""
        deletions: dict[str, Differences | None] = {command.id: None for command, _ in self._deleted.values()}
        return deletions | {
            tracked.id: tracked.differences() for tracked in self._tracked.values() if tracked.has_changed
        }

    def save(self) -> None:
        """Write all changes in one transaction. The session remains usable afterwards.

        Raises:
            ConcurrencyError: A document that the session loaded and now writes was changed by someone else.
        """
        for _, event in list(self._deleted.values()):
            _call(self.hooks.before_delete, event)
        if self.hooks.before_store:
            for tracked in self._changed():
                _call(self.hooks.before_store, tracked.event())
        changed = self._changed()  # with what the hooks have put
        deletes = [command for command, _ in self._deleted.values()]
        if not changed and not deletes and not self._first_read:
            return
        self._count_request()
        puts = [tracked.command() for tracked in changed]
        results = self._database.write(Transaction([*deletes, *puts], dict(self._first_read)))
        self._first_read = {}
        self._known |= dict.fromkeys(self._deleted)
        self._deleted.clear()
        for tracked, command, written in zip(changed, puts, results[len(deletes) :], strict=True):
            tracked.note_saved(written, command.body)
        for tracked in changed:
            _call(self.hooks.after_save, tracked.event())

    def _check_reads(self) -> None:
        """Raise ConcurrencyError if a document has changed since the transaction read it."""
        if self._first_read:
            self._database.backend.write(Transaction([], self._first_read))

    def _changed(self) -> list[Tracked]:
        return [tracked for tracked in self._tracked.values() if tracked.has_changed]


class _Scope:
    """Implements the protocol `Scope` of `querying/selection.py`, through which a selection uses its session."""

    def __init__(self, session: Session) -> None:
        self._session = session

    def begin(self, documents: Documents[Any]) -> Sequence[Condition]:
        from pynori.api.querying.selection import conditions_of
        from pynori.rql import parse
        from pynori.rql.format import format_expression

        self._session._count_request()
        text = queries.over(documents.name, "")
        event = QueryEvent(text, {})
        for hook in self._session.hooks.before_query:
            hook(event)
        where = None if event.text == text else parse(event.text).where
        return () if where is None else conditions_of(documents, [format_expression(where)], event.parameters)

    def track(self, documents: Documents[Any], stored: Stored) -> Any:
        return self._session._found(documents, stored)

    def related(self, kind: type[Any], stored: Stored) -> Any:
        return self._session._related(kind, stored)

    def check_current(self, stored: Stored) -> None:
        tracked = self._session._tracked.get(folded(stored.id))
        if tracked is not None and tracked.expected not in (None, stored.change_vector):
            raise ConcurrencyError(
                f"document '{stored.id}' matches, but someone else has changed it since this session read it. "
                "Use a new session, or db.transaction()."
            )

    def guard(self, id: str, change_vector: str) -> None:
        self._session._first_read.setdefault(folded(id), change_vector)

    @property
    def guards_reads(self) -> bool:
        return self._session._guards_reads

    def note_included(self, included: Mapping[str, msgspec.Raw]) -> None:
        self._session._note_included(included)

    def has_changed(self, record: object) -> bool:
        return self._session._required(record).has_changed

    def is_deleted(self, id: str) -> bool:
        return folded(id) in self._session._deleted

    def assign(self, records: Sequence[object], assignments: Assignments) -> None:
        tracked = list(map(self._session._required, records))
        for entry in tracked:  # first, so that a failure changes none of them
            entry.check(assignments)
        for entry in tracked:
            entry.assign(assignments)

    def delete(self, record: object) -> None:
        self._session.delete(record)


def _call(hooks: Iterable[Callable[[DocumentEvent], object]], event: DocumentEvent) -> None:
    for hook in hooks:
        hook(event)
