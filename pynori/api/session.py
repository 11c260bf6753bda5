"""`Session`, a unit of work: it returns one object for each id, notices changes, and saves them in one transaction.

For each object, a `Tracked` remembers the version that it was read from (`tracking.py`). A save is refused if somebody
else has since changed a document that the session writes. Only one thread may use a session at a time.

Every load and RQL query is first queued (`_later`). When one of them is needed, all queued ones are sent in a single
request. That is how the `lazy_` methods work.

`Database.transaction` uses a session with `query_guards`. Such a session records its queries there, and the version of
every document that it reads in `_first_read`. Its save checks both.
"""

from __future__ import annotations

import warnings
from collections.abc import Callable, Iterable, Mapping, Sequence
from copy import deepcopy
from decimal import Decimal
from functools import cached_property, partial
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, TypeVar, cast, overload

import msgspec

from pynori import limits
from pynori.api import frameworks, queries
from pynori.api.backend import Command, Load, Query, Question, pause_ms
from pynori.api.collection import Collection, collection_of, home_of, several
from pynori.api.computed import Computed
from pynori.api.connected import Connected, note_version, running_transactions
from pynori.api.deferred_updates import DeferredUpdates, Update
from pynori.api.document import Document
from pynori.api.documents import Documents
from pynori.api.hooks import DocumentEvent, Hooks, QueryEvent
from pynori.api.increments import check_amounts
from pynori.api.inline import NeedsThread, run_inline
from pynori.api.keys import Key, are_same_ids, collision, is_key_of, is_same_id, number_taken
from pynori.api.models import model_of
from pynori.api.names import collection_of_id, folded, is_possible_id
from pynori.api.precedence import Precedence
from pynori.api.query_guards import QueryGuards
from pynori.api.records import Response, Stored, documents_in, metadata_of
from pynori.api.results import Answer, Results, fresh_answer, read_answer, received
from pynori.api.session_commits import SessionCommits
from pynori.api.tracking import Differences, State, Tracked, replace_state
from pynori.api.unconfirmed_saves import UnconfirmedSaves
from pynori.api.undo_log import UndoLog
from pynori.api.write_order import ordered
from pynori.errors import (
    CollectionMismatch,
    ConcurrencyError,
    InvalidArgument,
    LimitExceeded,
    PynoriError,
    SaveNotConfirmed,
)
from pynori.runtime.scheduling.threads import sleep

if TYPE_CHECKING:
    from pynori.api.querying.assignments import Assignments
    from pynori.api.querying.conditions import Condition
    from pynori.api.querying.selection import Selection

T = TypeVar("T")
Kind = str | type[Any] | Collection[Any]  # what `Database.collection` takes, or gives
Paths = str | Sequence[str]
_ADDED_COMMANDS_MAX = 1_000  # room in a batch for what hooks and the database add, such as guards and a receipt


class Lazy[T]:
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

    def __init__(
        self,
        database: Connected,
        hooks: Hooks,
        requests_max: int | None,
        query_guards: QueryGuards | None = None,
        precedence: Precedence | None = None,
    ) -> None:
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
        self._waiting: list[tuple[Question, list[Response]]] = []
        self._deferred = DeferredUpdates(database)
        self._query_guards = query_guards
        self._guards_reads = query_guards is not None
        self._precedence = precedence  # of a transaction, whose attempts share it
        # For a transaction: the change vector at each document's first read, or "" if it did not exist.
        self._first_read: dict[str, str] = {}
        self._undo_log = UndoLog()
        self._unconfirmed = UnconfirmedSaves()
        self._has_ended = False  # It belongs to an attempt of a transaction, and that is over.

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
        return self._get(kind, [id], include)[0]

    @overload
    def get_many(self, kind: str, ids: Iterable[Key], *, include: Paths = ()) -> list[Document | None]: ...
    @overload
    def get_many(self, kind: type[T] | Collection[T], ids: Iterable[Key], *, include: Paths = ()) -> list[T | None]: ...
    def get_many(self, kind: Kind, ids: Iterable[Key], *, include: Paths = ()) -> list[Any]:
        """Return the objects with these ids, in order, in one request. A missing document gives `None`."""
        return self._get(kind, several(ids), include)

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

        frameworks.refuse_to_encode(Selection)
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

        def count() -> int:
            if not self._collection(kind).model.is_partial():
                return query().total
            return (self.where(kind, condition, **parameters) if condition else self.where(kind)).count()

        return Lazy(count)

    def refresh(self, value: T) -> T:
        """Read an object of this session again, in place, and return it. Its unsaved changes are discarded.

        In a transaction, the version that was read first stays guarded.

        Raises:
            DocumentDoesNotExist: The document has been deleted, or was never saved.
        """
        tracked = self._required(value)
        collection = tracked.collection
        self._begin_request()
        stored = self._database.backend.read_latest(tracked.id)
        self._note({folded(tracked.id): stored})
        if stored is None or not is_same_id(tracked.id, stored) or not collection.is_in_collection(stored):
            raise collection.missing(tracked.id)
        with self._undo_log.record(value):
            replace_state(value, collection.model.read(stored))
        self._deleted.pop(folded(stored.id), None)
        self._track(Tracked(stored.id, value, collection, stored))
        self._unconfirmed.versions.pop(folded(stored.id), None)
        return value

    def _collection(self, kind: Kind) -> Documents[Any]:
        return (kind if isinstance(kind, Collection) else home_of(self._database, kind)).documents

    def _get(self, kind: Kind, keys: Iterable[Key], include: Paths) -> list[Any]:
        """Load the keys that the session does not know yet, and return the objects of all."""
        if include or self._waiting:
            return self._load(kind, keys, include)()
        collection = self._collection(kind)
        ids_by_key = list(map(collection.ids_for, keys))
        if ids_to_load := [id for ids in ids_by_key for id in self._unknown(collection, ids)]:
            self._begin_request()
            self._note_loaded(ids_to_load, self._database.backend.load(ids_to_load, is_latest=False))
        return [self._object_among(collection, ids) for ids in ids_by_key]

    def _load(self, kind: Kind, keys: Iterable[Key], include: Paths) -> Callable[[], list[Any]]:
        """As `_get`, but queue the load, and return a function that gives the objects."""
        collection = self._collection(kind)
        ids_by_key = list(map(collection.ids_for, keys))
        ids_to_load = {
            folded(id): id for ids in ids_by_key for id in (ids if include else self._unknown(collection, ids))
        }
        paths = (include,) if isinstance(include, str) else tuple(include)
        get_response = self._later(Load(tuple(ids_to_load.values()), paths)) if ids_to_load else None

        def objects() -> list[Any]:
            if get_response is not None:
                answer = read_answer(get_response())
                self._note_loaded(ids_to_load.values(), documents_in(answer))
                self._note_included(answer.includes)
            return [self._object_among(collection, ids) for ids in ids_by_key]

        return objects

    def _note_loaded(self, ids: Iterable[str], loaded: Mapping[str, Stored]) -> None:
        self._note({key: loaded.get(key) for key in map(folded, ids)})

    def _unknown(self, collection: Documents[Any], ids: Sequence[str]) -> list[str]:
        """Return those of a key's ids that have to be loaded. One that has a document makes the later ones needless."""
        unknown = []
        for id in ids:
            key = folded(id)
            deletion = self._deleted.get(key)
            if not (key in self._tracked or key in self._known or (deletion and deletion[0].id == id)):
                unknown.append(id)
            elif self._object_among(collection, [id]) is not None:
                break
        return unknown

    def _is_deleted(self, stored: Stored) -> bool:
        deletion = self._deleted.get(folded(stored.id)) if self._deleted else None
        return deletion is not None and is_same_id(deletion[0].id, stored)

    def _other_spelling(self, id: str) -> str:
        """Return the id of the document that the session knows in the place of this one, or "" if there is none."""
        if (tracked := self._tracked.get(key := folded(id))) is not None:
            return "" if are_same_ids(tracked.collection.name, id, tracked.id) else tracked.id
        stored = self._known.get(key)
        return "" if stored is None or is_same_id(id, stored) or self._is_deleted(stored) else stored.id

    def _note_included(self, included: Mapping[str, msgspec.Raw]) -> None:
        if included:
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

    def _active_guards(self) -> QueryGuards | None:
        """Return the guards of this session's transaction, or of the surrounding one."""
        return self._database.query_guards() if self._query_guards is None else self._query_guards

    def _guard_read(self, id: str, change_vector: str) -> None:
        """Have the commit of this session's transaction, or of the surrounding one, check a version that was read."""
        if self._guards_reads:
            if change_vector or is_possible_id(id):
                note_version(self._first_read, folded(id), change_vector)
        elif (running := self._database.running_transaction()) is not None:
            running.note_outside(id, change_vector)

    def _make_room_for_writes(self) -> None:
        """If the commit would have too many commands, take the checks of documents out of its batch, into one guard."""
        guards = self._query_guards
        assert guards is not None
        write_count_max = len(self._tracked) + len(self._deleted) + len(self._deferred.targets)
        if len(self._first_read) + write_count_max + _ADDED_COMMANDS_MAX <= limits.BATCH_COMMANDS_MAX:
            return
        guards.take_over({key: self._first_read.pop(key) for key in list(self._first_read)})

    def _object_among(self, collection: Documents[Any], ids: Iterable[str]) -> Any:
        """Return the session's object for the first of these ids that has one, or None."""
        for id in ids:
            if not self._other_spelling(id) and (value := self._object_at(collection, folded(id))) is not None:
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
        if stored is None or self._is_deleted(stored) or not collection.is_in_collection(stored):
            return None
        tracked = Tracked(stored.id, collection.model.read(stored), collection, stored)
        self._deferred.move_into(tracked)
        return self._track(tracked).value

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
        guards = self._active_guards()
        options = self._database.options if guards is None else guards.options
        event = QueryEvent(queries.over(collection.name, condition), parameters)
        for hook in self.hooks.before_query:
            hook(event)
        text = collection.translated(event.text, event.parameters)
        request = queries.request(text, event.parameters, options, page_size)
        sources = queries.sources_of(text, is_count=page_size == 0) if self._guards_reads else None
        if sources and guards is not None:
            guards.replace_versions()
            sources = None
        get_response = None if sources else self._later(request)

        def results() -> Results[Any]:
            collection.require_current_names(event.text)
            if get_response is not None:
                answer = fresh_answer(get_response(), options)
            else:
                assert sources is not None
                guard = queries.request(sources, queries.used_in(sources, event.parameters, text), options)
                source_answer, answer = self._ask_at_one_moment([(sources, guard), (text, request)])
                self._guard(source_answer)
            self._guard(answer)
            query_results = Results(answer, partial(self._found, collection), collection.model.kind, event.text)
            query_results.read_related = self._related
            query_results.model = collection.model
            query_results.homes = self._database.classes.homes
            if guards is not None:
                guards.guard_total_at_use(request, answer, query_results)
            iter(query_results)  # Build the objects now, so that the session tracks them.
            return query_results

        return results

    def _ask_at_one_moment(self, requests: Sequence[tuple[str, Query]]) -> list[Answer]:
        """Run queries, each given with its RQL, on the same documents.

        If the database cannot ensure that, they run in order. So the documents that a result depends on come first, and
        any later change to one of them fails the commit.
        """
        from pynori.api.querying.one_moment import OneMoment

        self._begin_request()
        assert self._query_guards is not None
        options = self._query_guards.options
        moment = OneMoment(self._database.backend, True, self._query_guards)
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
        given_name = None if name == model_of(kind).collection else name
        collection = collection_of(self._database, kind, given_name) if kind not in (dict, Document) else name
        return self._object_at(self._collection(collection), folded(stored.id))

    def _later(self, question: Question) -> Callable[[], Response]:
        """Queue a question, and return a function that gives its response.

        If the question has not been sent yet, that function sends it together with all other queued ones.
        """
        answer: list[Response] = []
        self._waiting.append((question, answer))

        def answered() -> Response:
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

    def _ask(self, waiting: list[tuple[Question, list[Response]]]) -> None:
        self._begin_request()
        questions = [question for question, _ in waiting]
        guards = self._active_guards()
        if guards is not None and any(isinstance(question, Query) for question in questions):
            texts = guards.ask(questions)
        else:
            texts = self._database.backend.ask(questions)
        for (_, answer), text in zip(waiting, texts, strict=True):
            answer.append(text)

    def _run_inline(self, read: Callable[[], T]) -> T:
        """As `run_inline`. A read that has to begin again has made no request, and has sent no queued question."""
        request_count = self.requests
        waiting = self._waiting.copy()
        try:
            return run_inline(read)
        except NeedsThread:
            self.requests = request_count
            self._waiting = [(question, answer) for question, answer in waiting if not answer]
            raise

    def _begin_request(self) -> None:
        """Count a request. A read waits for abandoned writes too, since a save writes only what differs from it."""
        order = self._database.backend.write_order
        if order.pending:
            order.admit()
        if self._requests_max is not None and self.requests >= self._requests_max:
            raise LimitExceeded(
                f"the session has made {self.requests} requests (SESSION_REQUESTS_MAX). Combine reads with "
                "get_many() or include=, or pass a higher requests_max to db.session()."
            )
        self.requests += 1

    # ---- writes

    def _warn_if_ended(self) -> None:
        if self._has_ended:
            message = "the transaction of this session has ended, and will not store this. Write inside its function."
            warnings.warn(message, RuntimeWarning, stacklevel=3)

    def put(self, value: Any, *, id: Key | None = None, collection: Kind | None = None) -> str:
        """Add an object to be stored by `save`, and return its id.

        An existing document with that id is replaced. A dict needs `collection`, or an id such as `"users/1"`.
        """
        self._warn_if_ended()
        already_tracked = self._tracked_of(value)
        if already_tracked is not None:
            self._require_same_place(already_tracked, id, collection)
            return already_tracked.id
        documents = self._collection_for(value, id, collection)
        whole_id = documents.given_id(value, id)
        is_generated = whole_id.endswith("/")
        if is_generated:
            whole_id = documents.new_id(whole_id, self)
            while self._is_tracked(whole_id):  # The program has chosen it for an object that is not saved yet.
                whole_id = documents.new_id(whole_id[: whole_id.rfind("/") + 1], self)
        self._require_own_spelling(documents, whole_id)
        self._refuse_other_collection(documents, whole_id)
        self._refuse_generated_number(whole_id)
        if self._guards_reads:
            self._undo_log.watch(value)
        documents.note_id(value, {}, whole_id)
        key = folded(whole_id)
        self._deferred.discard(whole_id)
        if (earlier := self._tracked.get(key)) is not None:
            self._forget(earlier)
            earlier.replace_value(value, documents)
            return self._track(earlier).id
        tracked = self._track(Tracked(whole_id, value, documents, None))
        if is_generated:
            tracked.expected = ""  # The write must not replace a document.
            tracked.is_generated = True
        elif key in self._known and key not in self._deleted:
            stored = self._known[key]
            tracked.expected = "" if stored is None else stored.change_vector
        return whole_id

    def _require_same_place(self, tracked: Tracked, id: Key | None, kind: Kind | None) -> None:
        """Raise InvalidArgument if the put of a tracked object asks for another document than its own."""
        is_own_id = id is None or is_key_of(tracked.collection.prefix, id, tracked.id)
        if not is_own_id or not _has_name(tracked, self._name_of(kind)):
            raise InvalidArgument(f"this object is already in the session as '{tracked.id}'. Copy it with a new id.")

    def _name_of(self, kind: Kind | None) -> str | None:
        return kind if kind is None or isinstance(kind, str) else self._collection(kind).name

    def _refuse_other_collection(self, documents: Documents[Any], id: str) -> None:
        """Raise CollectionMismatch if the session has read or written a document of another collection under an id."""
        key = folded(id)
        if (entry := self._tracked.get(key) or self._deferred.targets.get(key)) is not None:
            name = entry.collection.name
        elif (stored := self._known.get(key)) is not None and key not in self._deleted:
            name = stored.collection
        else:
            return
        if folded(name) != folded(documents.name):
            raise CollectionMismatch(f"the id '{id}' is taken by a document of the collection '{name}'")

    def _is_tracked(self, id: str) -> bool:
        """Return whether the session has an object under any spelling of an id."""
        return folded(id) in self._tracked

    def _refuse_generated_number(self, id: str) -> None:
        """Raise AlreadyExists if an id has the number that was generated for an unsaved object."""
        tracked = self._tracked.get(folded(id))
        if tracked and tracked.is_generated and tracked.expected == "" and tracked.collection.model.numbers_ids:
            raise number_taken(tracked.id)

    def _require_own_spelling(self, documents: Documents[Any], id: str) -> None:
        """Raise KeyCollision if the session has an object, or has read a document, under another spelling."""
        if other_id := self._other_spelling(id):
            raise collision(other_id)

    def _collection_for(self, value: Any, id: Key | None, kind: Kind | None) -> Documents[Any]:
        if not isinstance(value, Mapping) and (kind is None or isinstance(kind, str)):
            if kind is None:
                return self._collection(type(value))
            return collection_of(self._database, self._database.classes.opened_for(value, kind), kind).documents
        if kind is None:
            kind = value.collection if isinstance(value, Document) else collection_of_id(str(id))
        if kind is None:
            raise InvalidArgument("a dict needs collection= or an id with a collection prefix, such as 'users/1'")
        return self._collection(kind)

    def update(self, kind: Kind, id: Key, values: Mapping[Any, Any] | None = None, /, **fields: Any) -> None:
        """Set fields of a document with the next `save`, without reading it: `session.update(Order, 7, paid=True)`.

        Unless the session reads the document, the update applies to the version that the save finds, causes no
        conflict, and runs no hooks. The save raises `DocumentDoesNotExist` if there is none.

        Args:
            kind: The class or collection.
            id: The document id.
            values: New values by field, also for nested ones: `{P.address.city: "Ulm"}`.
            fields: New values by name. A value may be computed from the document: `stock=P.stock - 1`.
        """
        from pynori.api.querying.assignments import Assignments

        if values is not None and not isinstance(values, Mapping):
            raise InvalidArgument(f"update() expects a dict of fields, got {values!r:.60}")
        fields = {**(values or {}), **fields}
        if not fields:
            raise InvalidArgument("update() expects at least one field")
        collection = self._collection(kind)
        collection.model.check_fields(collection.divided(fields)[1])
        # The caller may change a value before the save.
        fields = {name: value if isinstance(value, Computed) else deepcopy(value) for name, value in fields.items()}
        self._change(collection, id, partial(Tracked.update, assignments=Assignments(collection.root, fields)))

    def increment(self, kind: Kind, id: Key, /, **amounts: int | float | Decimal) -> None:
        """Add to numeric fields with the next `save`, as `update` does: `session.increment(Part, 7, stock=-1)`.

        A missing field starts at its default, or at 0.
        """
        if not amounts:
            raise InvalidArgument("increment() expects at least one field")
        collection = self._collection(kind)
        check_amounts(collection.model, amounts)
        self._change(collection, id, partial(Tracked.increment, amounts=amounts))

    def _knows_bare_id(self, ids: Sequence[str]) -> bool:
        """Return whether the session has met a document under another id of a key than the first, usual one."""
        other_keys = set(map(folded, ids)) - {folded(ids[0])}
        return any(key in self._tracked or self._known.get(key) is not None for key in other_keys)

    def _change(self, collection: Documents[Any], key: Key, update: Update) -> None:
        """Apply an update to the session's object for a key, or defer it if the session has none."""
        self._warn_if_ended()
        ids = collection.ids_for(key)
        tracked_ids = [id for id in ids if folded(id) in self._tracked]
        if (value := self._object_among(collection, tracked_ids)) is not None:
            if not isinstance(key, str) and self._knows_bare_id(ids):
                collection.existing_id(key, is_for_write=True)  # It refuses a key that names two documents.
            with self._undo_log.record(value):
                update(self._required(value))
            return
        id = collection.existing_id(key, is_for_write=True)
        deletion = self._deleted.get(folded(id))
        if self._is_tracked(id) or (deletion and are_same_ids(collection.name, id, deletion[0].id)):
            raise collection.missing(key)
        self._deferred.add(collection, id, update)

    def delete(self, what: object, *, collection: Kind | None = None) -> None:
        """Mark an object of this session, or a document, to be deleted by `save`.

        Args:
            what: The object, a full id, or with `collection` also a key.
            collection: The class or collection. A document of another one is spared.

        Raises:
            InvalidArgument: A string without a slash has no `collection`, and is not the id of a document.
        """
        self._warn_if_ended()
        if collection is not None and self._tracked_of(what) is None:
            documents = self._collection(collection)
            documents.require_own_class(cast("Key", what))
            self._delete_id(documents.existing_id(cast("Key", what), is_for_write=True), documents.name)
        elif isinstance(what, str):
            self._require_id(what)
            self._delete_id(str.__str__(what), None)
        elif _has_name(tracked := self._required(what), self._name_of(collection)):
            self._delete_object(tracked)
        else:
            raise InvalidArgument(f"this object is in the collection '{tracked.collection.name}'. Pass no collection=.")

    def _require_id(self, id: str) -> None:
        """Refuse a string that may be a key, since a delete would take it for an id and do nothing."""
        key = folded(id)
        if "/" in id or key in self._tracked or key in self._deleted or self._known.get(key) is not None:
            return
        if self._database.backend.head(id) is None:
            raise InvalidArgument(f"no document has the id {id!r:.60}. To delete by a key, pass collection=.")

    def _delete_id(self, id: str, collection: str | None) -> None:
        key = folded(id)
        if self._other_spelling(id):
            return
        if (tracked := self._tracked.get(key)) is not None:
            if _has_name(tracked, collection):
                self._delete_object(tracked)
            return
        earlier = self._deleted.get(key)
        if collection is not None or (earlier and earlier[0].id != id):
            # The session has one delete for all spellings of an id, and takes its document for gone.
            stored = self._known.get(key) or self._database.backend.head(id)
            if stored is not None and not (is_same_id(id, stored) and _is_in(stored, collection)):
                return
            if stored is not None and not self._is_deleted(stored):
                self._deleted.pop(key, None)
        self._deferred.discard(id)
        self._deleted.setdefault(key, (Command(id, None, only_collection=collection), DocumentEvent(id, None, {})))

    def _delete_object(self, tracked: Tracked) -> None:
        # The id of an object that was put without a read may be that of a document in another collection.
        collection = tracked.collection.name if tracked.expected is None else None
        stored = None if collection is None else self._database.backend.head(tracked.id)
        self._forget(tracked)
        if stored is not None and not _is_in(stored, collection):
            return
        if tracked.expected != "":  # Otherwise the object was never saved, and its id is known to be free.
            earlier = self._deleted.get(folded(tracked.id))
            was_spared = earlier and tracked.expected and earlier[0].id != tracked.id  # by that of another spelling
            if earlier is None or was_spared:
                command = Command(tracked.id, None, tracked.expected, only_collection=collection)
                self._deleted[folded(tracked.id)] = command, tracked.event()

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
        """Return the unsaved changes by id: `{field: (old, new)}` for a write, and `None` for a delete.

        An `update` or an `increment` of a document that the session has not read gives an empty dict.
        """
        deletions: dict[str, Differences | None] = {command.id: None for command, _ in self._deleted.values()}
        deferred: dict[str, Differences | None] = {target.id: {} for target in self._deferred.targets.values()}
        return (
            deletions
            | deferred
            | {tracked.id: tracked.differences() for tracked in self._tracked.values() if tracked.has_changed}
        )

    @ordered("_database")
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
        has_checks = self._first_read or self._query_guards or self._unconfirmed.versions
        if not (changed or self._deleted or self._deferred.targets or has_checks):
            return
        if self._first_read:
            self._database.refuse_in_transaction()
        self._begin_request()
        commits = self._commits()
        for attempt in range(limits.UPDATE_TRIES_MAX):
            try:
                self._write_changes(commits, changed)
                break
            except ConcurrencyError as conflict:
                key = folded(conflict.document_id)
                is_deferred = key in self._deferred.targets and key not in self._first_read
                if not is_deferred or isinstance(conflict, SaveNotConfirmed) or attempt == limits.UPDATE_TRIES_MAX - 1:
                    raise
            finally:
                commits.precedence.end()
            if commits.precedence.is_due:
                commits.precedence.take()
            else:
                sleep(pause_ms(attempt))
        if self.hooks.after_save:
            for tracked in changed:
                _call(self.hooks.after_save, tracked.event())

    def _write_changes(self, commits: SessionCommits, states: dict[Tracked, State | None]) -> None:
        """Try the write of a save once."""
        changed = [*states, *self._deferred.apply_to_latest()]
        deletes = [command for command, _ in self._deleted.values()]
        puts = [tracked.prepare_put(states.get(tracked)) for tracked in changed]
        commands = deletes + [put.command for put in puts]
        results = self._unconfirmed.commit(commits, commands, self._first_read)
        self._undo_log.clear()
        self._first_read = {}
        for (key, (command, _)), result in zip(self._deleted.items(), results, strict=False):
            # A delete that has found nothing may have spared a document with another spelling.
            if result.deleted or (key in self._known and not self._other_spelling(command.id)):
                self._known[key] = None
        self._deleted.clear()
        for key in self._deferred.targets:
            self._known.pop(key, None)
        self._deferred.targets.clear()
        for tracked, put, written in zip(changed, puts, results[len(deletes) :], strict=True):
            tracked.note_saved(written, put)
        self._unconfirmed.versions.clear()

    def _commits(self) -> SessionCommits:
        precedence = self._precedence or Precedence(self._database.backend, bool(running_transactions.get()))
        return SessionCommits(self._database, self._query_guards, precedence)

    def _check_reads(self) -> None:
        """Raise ConcurrencyError if a document or the result of a query has changed since the transaction read it."""
        if self._first_read or self._query_guards:
            self._commits().commit([], self._first_read)

    def _changed(self) -> dict[Tracked, State | None]:
        """Return the objects to write, each with its `changed_state`.

        Writing those of an unconfirmed save makes it fail if it arrives late.
        """
        states = {}
        for key, tracked in self._tracked.items():
            state = tracked.changed_state()
            if state is not None or key in self._unconfirmed.versions:
                states[tracked] = state
        return states


class _Scope:
    """Implements the protocol `Scope` of `querying/criteria.py`, through which a selection uses its session."""

    def __init__(self, session: Session) -> None:
        self._session = session

    def begin(self, documents: Documents[Any]) -> Sequence[Condition]:
        from pynori.api.querying.selection import conditions_of
        from pynori.rql import parse
        from pynori.rql.format import format_expression

        self._session._begin_request()
        text = queries.over(documents.name, "")
        event = QueryEvent(text, {})
        for hook in self._session.hooks.before_query:
            hook(event)
        where = None if event.text == text else parse(event.text).where
        return () if where is None else conditions_of(documents, [format_expression(where)], event.parameters)

    def warn_if_ended(self) -> None:
        self._session._warn_if_ended()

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
        note_version(self._session._first_read, folded(id), change_vector)

    @property
    def guards_reads(self) -> bool:
        return self._session._guards_reads

    @property
    def query_guards(self) -> QueryGuards | None:
        return self._session._active_guards()

    def note_included(self, included: Mapping[str, msgspec.Raw]) -> None:
        self._session._note_included(included)

    def has_changed(self, record: object) -> bool:
        return self._session._required(record).has_changed

    def is_deleted(self, stored: Stored) -> bool:
        """Return whether the session has deleted a document, and has not put it into its collection again."""
        key = folded(stored.id)
        tracked = self._session._tracked.get(key)
        return self._session._is_deleted(stored) and (
            tracked is None or not tracked.collection.is_in_collection(stored)
        )

    def assign(self, records: Sequence[object], assignments: Assignments) -> None:
        tracked = list(map(self._session._required, records))
        for entry in tracked:  # first, so that a failure changes none of them
            entry.check(assignments)
        for entry in tracked:
            with self._session._undo_log.record(entry.value):
                entry.assign(assignments)

    def delete(self, record: object) -> None:
        self._session.delete(record)


def _has_name(tracked: Tracked, collection: str | None) -> bool:
    return collection is None or folded(collection) == folded(tracked.collection.name)


def _is_in(stored: Stored, collection: str | None) -> bool:
    return collection is None or folded(stored.collection) == folded(collection)


def _call(hooks: Iterable[Callable[[DocumentEvent], object]], event: DocumentEvent) -> None:
    for hook in hooks:
        hook(event)
