"""The stored form of a subscription (its *entry*), the validation of its options, and the interface of its store.

An entry is a mapping with RavenDB's field names, plus those that PROTOCOL.md describes. It includes the position:
`Seen` is a change vector of what has been delivered, and `Etags` has how far each instance's stream was read. Entries
are shared and must not be modified. A command (`cluster/commands/subscriptions.py`) replaces them.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from pynori_core.base import EngineError
from pynori_core.documents import canonical_vector

from pynori import limits
from pynori.documents.database import Database
from pynori.documents.shared_entry import with_progress
from pynori.documents.wire import counts_of
from pynori.errors import InvalidArgument, SubscriptionDoesNotExist
from pynori.letters import is_printable
from pynori.parts.fields import NUMBER, SWITCH, TEXT, TEXTS, typed
from pynori.rql.sameness import is_same_query
from pynori.security.consumers import consumer_keys
from pynori.security.tokens import contains_secret

Entry = Mapping[str, Any]
CONSUMERS = "Consumers"  # Entries lack this field until it is set.
_CONSUMERS_MAX = 100
_CONSUMER_LENGTH_MAX = 256
ARCHIVED = ("ExcludeArchived", "IncludeArchived", "ArchivedOnly")  # in the order of the engine's ArchivedRule
BEGINNING, NOW, UNCHANGED = "BeginningOfTime", "LastDocument", "DoNotChange"
DEFAULTS: Entry = {
    "MentorNode": None, "PinToMentorNode": False, "Disabled": False, "IncludeDeletions": False,
    "ArchivedDataProcessingBehavior": ARCHIVED[0], "LastBatchAckTime": None, "LastClientConnectionTime": None,
    "Seen": "", "Etags": {},
}  # fmt: skip
_SETTINGS = (
    "Query",
    "MentorNode",
    "PinToMentorNode",
    "Disabled",
    "IncludeDeletions",
    "ArchivedDataProcessingBehavior",
    CONSUMERS,
)


class Store(ABC):
    """Keeps the subscriptions of one database, and calls `Subscriptions.changed` after each change."""

    @abstractmethod
    def all(self) -> list[Entry]: ...

    @abstractmethod
    def get(self, name: str) -> Entry | None:
        """Return the entry with this case-insensitive name, or None."""

    @abstractmethod
    async def change(self, command: str, fields: dict[str, Any], request: str = "") -> Any:
        """Durably apply the command `subscription.<command>`. Raises: PynoriError.

        If `request` is an id, repeating the call with that id applies the command only once.
        """

    @abstractmethod
    def responsible(self, entry: Entry) -> str:
        """Return the tag of the node that serves a subscription's workers, or "" if none can."""

    @abstractmethod
    def check_mentor(self, tag: str) -> None:
        """Raise InvalidArgument unless the node with this tag has the database, and so can be the preferred node."""

    def is_gone(self) -> bool:
        """Whether the database has been deleted."""
        return False

    def known(self, name: str = "", id: int = 0) -> Entry:
        """Return an entry, by its id if one is given. Raises SubscriptionDoesNotExist."""
        entry = next((entry for entry in self.all() if entry["SubscriptionId"] == id), None) if id else self.get(name)
        if entry is None:
            raise missing_subscription("id", id) if id else missing_subscription("name", name)
        return entry

    async def starts_of_shards(self, start: str) -> dict[str, Any]:
        """Return the settings that give each shard its position for a `ChangeVector`; none in an unsharded database."""
        return {}


def missing_subscription(field: str, value: object) -> SubscriptionDoesNotExist:
    return SubscriptionDoesNotExist(f"Subscription with {field} '{str(value)[:200]}' was not found in server store")


class Position(NamedTuple):
    """How far a subscription has come, on one instance."""

    etag: int  # of this instance: everything up to it is done
    seen: str  # a change vector: the versions that it covers are done on every instance

    @classmethod
    def of(cls, entry: Entry, database: Database) -> Position:
        return cls(entry["Etags"].get(database.id, 0), entry["Seen"])

    def fields(self, database: Database) -> dict[str, Any]:
        """Return the position as the fields of an entry."""
        return {"Seen": with_progress(database, self.seen, self.etag), "Etags": {database.id: self.etag}}


def checked_options(given: Mapping[str, Any]) -> dict[str, Any]:
    """Validate the body of a request to create or update a subscription, and drop its nulls.

    Raises: InvalidArgument.
    """
    if contains_secret(str(given.get(CONSUMERS))):  # This comes first, because the other refusals quote the value.
        raise InvalidArgument("a consumer must not be the secret of a token. Give the token's name or id.")
    options = typed(
        given, Name=TEXT, Id=NUMBER, CreateNew=SWITCH, Query=TEXT, ChangeVector=TEXT, MentorNode=TEXT,
        PinToMentorNode=SWITCH, Disabled=SWITCH, IncludeDeletions=SWITCH, ArchivedDataProcessingBehavior=TEXT,
        Consumers=TEXTS, OnlyIfRedefined=SWITCH,
    )  # fmt: skip
    options = {field: value for field, value in options.items() if value is not None}
    name = options.get("Name", "")
    if len(name.encode(errors="replace")) > limits.SUBSCRIPTION_NAME_SIZE_BYTES_MAX or not is_printable(name):
        raise InvalidArgument(
            f"the name of a subscription must be printable and have at most {limits.SUBSCRIPTION_NAME_SIZE_BYTES_MAX} "
            f"bytes (SUBSCRIPTION_NAME_SIZE_BYTES_MAX), got {name[:60]!r}"
        )
    if not 0 <= options.get("Id", 0) < 2**53:
        raise InvalidArgument(f"'Id' must be between 1 and 2^53, got {options['Id']}")
    if (archived := options.get("ArchivedDataProcessingBehavior", ARCHIVED[0])) not in ARCHIVED:
        raise InvalidArgument(
            f"'ArchivedDataProcessingBehavior' must be one of {', '.join(ARCHIVED)}, got '{archived[:40]}'"
        )
    _check_consumers(options.get(CONSUMERS, ()))
    return options


def _check_consumers(consumers: Sequence[str]) -> None:
    if len(consumers) > _CONSUMERS_MAX:
        raise InvalidArgument(f"'{CONSUMERS}' must have at most {_CONSUMERS_MAX} names, got {len(consumers)}")
    for consumer in consumers:
        if not consumer.strip() or len(consumer) > _CONSUMER_LENGTH_MAX or not is_printable(consumer):
            raise InvalidArgument(
                f"a consumer must have 1 to {_CONSUMER_LENGTH_MAX} printable characters, got {consumer[:60]!r}"
            )


def consumers_of(entry: Entry) -> list[str]:
    """Return the names of the tokens and certificates that may consume a subscription; none: every writer may."""
    return list(entry.get(CONSUMERS, ()))


def changes_consumers(options: Mapping[str, Any], entry: Entry) -> bool:
    """Return whether checked options name other consumers than a subscription has."""
    return CONSUMERS in options and consumer_keys(options[CONSUMERS]) != consumer_keys(consumers_of(entry))


def redefines(options: Mapping[str, Any], entry: Entry) -> bool:
    """Return whether checked options select other changes than a subscription does, so that its position is void."""
    switches = ("IncludeDeletions", "ArchivedDataProcessingBehavior")
    if any(options.get(field, entry[field]) != entry[field] for field in switches):
        return True
    return not is_same_query(entry["Query"], options.get("Query", entry["Query"]))


def settings_in(options: Mapping[str, Any], database: Database) -> dict[str, Any]:
    """Convert validated options to the fields of an entry, including the start position. Raises: InvalidArgument."""
    settings = {field: options[field] for field in _SETTINGS if field in options}
    if settings.get("MentorNode") == "":
        settings["MentorNode"] = None
    start = options.get("ChangeVector") or UNCHANGED
    if start == UNCHANGED:
        return settings
    if start == NOW:
        start = Position(database.last_etag, database.change_vector).fields(database)["Seen"]
    try:
        seen = "" if start == BEGINNING else canonical_vector(start)
    except EngineError, ValueError:
        raise InvalidArgument(
            f"'ChangeVector' must be {BEGINNING}, {NOW}, {UNCHANGED} or a change vector, got '{start[:80]}'"
        ) from None
    etags = counts_of(seen)
    if etags.get(database.id, 0) > database.last_etag:
        raise InvalidArgument(f"'ChangeVector' must not be later than the database's last change, got '{start[:80]}'")
    # An etag in `Etags` asserts that its instance has come that far. Cap each at what is known here, since only that
    # instance could confirm a later one.
    known_etags = counts_of(database.change_vector) | {database.id: database.last_etag}
    return settings | {"Seen": seen, "Etags": {id: min(etag, known_etags.get(id, 0)) for id, etag in etags.items()}}


def imported(state: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options for a subscription from a dump, without its position and node, which mean nothing here."""
    options = {field: state.get(field) for field in _SETTINGS if "Mentor" not in field}
    return options | {"Name": state.get("SubscriptionName")}


def shown(entry: Entry) -> dict[str, Any]:
    """RavenDB's SubscriptionState, as clients and dumps have it."""
    state = {
        "SubscriptionId": entry["SubscriptionId"],
        "SubscriptionName": entry["SubscriptionName"],
        "Query": entry["Query"],
        "MentorNode": entry["MentorNode"],
        "PinToMentorNode": entry["PinToMentorNode"],
        "Disabled": entry["Disabled"],
        "IncludeDeletions": entry["IncludeDeletions"],
        "ArchivedDataProcessingBehavior": entry["ArchivedDataProcessingBehavior"],
        "LastBatchAckTime": entry["LastBatchAckTime"],
        "LastClientConnectionTime": entry["LastClientConnectionTime"],
        "ChangeVectorForNextBatchStartingPoint": entry["Seen"] or None,
    }
    return state | {CONSUMERS: consumers_of(entry)} if consumers_of(entry) else state
