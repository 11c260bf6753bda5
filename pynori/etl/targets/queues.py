"""The ETL target for message brokers: RabbitMQ and Kafka.

Each loaded object becomes a CloudEvent in binary mode, which means that the object is the message's body and the
event's attributes are its headers.

The position is stored only as far as the broker has confirmed the messages, and a repeated batch keeps their order. So
each message arrives at least once, and the last message about a document is its newest. When a queue is full, the rest
of the batch is *postponed*: the task stores its position up to that point, and passes the rest again later.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing
from typing import Any, Final
from urllib.parse import quote

from pynori.errors import InvalidArgument
from pynori.etl.definitions import Definition
from pynori.etl.folders import Folders
from pynori.etl.script import LOAD, Entry, Failed, Load
from pynori.etl.targets.base import METADATA, Setting, Target, encode, own_metadata
from pynori.etl.targets.brokers import Broker, Message, Receipt
from pynori.etl.targets.kafka import Kafka
from pynori.etl.targets.rabbitmq import RabbitMq
from pynori.letters import to_lower
from pynori.parts.fields import OBJECTS, SWITCH, TEXT, typed
from pynori.runtime.system.extras import require_extra

BROKERS: dict[str, type[Broker]] = {"RabbitMq": RabbitMq, "Kafka": Kafka}
# The key in `Target.memory` of the URL with which each event's `source` begins. It is stored so that the source stays
# the same whichever node sends the events.
NODE_URL: Final = "NodeUrl"
_ATTRIBUTES: Final = ("Id", "Type", "Source", "PartitionKey", "DataSchema", "Subject", "Time")
_TYPES: Final = ("None", "Kafka", "RabbitMq", "AzureQueueStorage", "AmazonSqs", "AzureServiceBus")  # by their numbers


class QueueTarget(Target):
    takes_deletions = False

    def __init__(self, setting: Setting) -> None:
        super().__init__(setting)
        queues = setting.task.get("Queues") or ()
        # The queues whose documents are deleted from the database once they are sent.
        self._deleting_queues = {to_lower(queue["Name"]) for queue in queues if queue.get("DeleteProcessedDocuments")}
        self._broker: Broker | None = None
        # For each postponed entry, by its etag and id: how many of its first messages the broker has confirmed, and why
        # it was refused, if it was.
        self._confirmed: dict[tuple[int, str], int] = {}
        self._refused: dict[tuple[int, str], str] = {}

    @classmethod
    def checked(cls, task: dict[str, Any]) -> dict[str, Any]:
        task = typed(task, Queues=OBJECTS, SkipAutomaticQueueDeclaration=SWITCH)
        if (broker := _type_of(task)) not in BROKERS:
            raise InvalidArgument(
                f"ETL to the broker '{broker[:40]}' is not supported. 'BrokerType' must be Kafka or RabbitMq."
            )
        queues = [typed(queue, Name=TEXT, DeleteProcessedDocuments=SWITCH) for queue in task.get("Queues") or ()]
        if any(queue.get("Name") is None for queue in queues):
            raise InvalidArgument("each of 'Queues' must have a 'Name'")
        skips = bool(task.get("SkipAutomaticQueueDeclaration"))
        return task | {"BrokerType": broker, "Queues": queues, "SkipAutomaticQueueDeclaration": skips}

    @classmethod
    def admit(cls, task: Definition, string: Definition) -> None:
        if _type_of(string) != task["BrokerType"]:
            raise InvalidArgument(
                f"the task is for {task['BrokerType']}, but its connection string for {_type_of(string)}"
            )
        require_extra(to_lower(task["BrokerType"]), f"ETL to {task['BrokerType']}")

    @classmethod
    def paths(cls, task: Definition, string: Definition) -> list[str]:
        return BROKERS[task["BrokerType"]].paths(_settings_of(string))

    @classmethod
    def address(cls, string: Definition) -> str:
        broker = BROKERS.get(_type_of(string))
        return broker.address(_settings_of(string)) if broker else _type_of(string)

    @classmethod
    def is_same_target(cls, first: Definition, second: Definition) -> bool:
        # A backup may have left out RabbitMQ's address. Any can take its place, since a queue has nothing to replace.
        is_emptied = _settings_of(first).get("ConnectionString", "") is None
        if is_emptied and _type_of(first) == _type_of(second):
            return True
        return super().is_same_target(first, second)

    @classmethod
    def shape(cls, string: Definition) -> dict[str, Any]:
        return {"BrokerType": _type_of(string), "Url": cls.address(string)}

    @classmethod
    def is_encrypted(cls, string: Definition) -> bool:
        broker = BROKERS.get(_type_of(string))
        return broker is not None and broker.is_encrypted(_settings_of(string))

    @classmethod
    def flavour(cls, task: Definition) -> str:
        return to_lower(str(task["BrokerType"]))

    def open(self) -> None:
        if self._broker is None:
            task, settings = self.setting.task, _settings_of(self.setting.string)
            declares = not task["SkipAutomaticQueueDeclaration"]
            self._broker = BROKERS[task["BrokerType"]](settings, self.setting.folders, declares)

    def close(self) -> None:
        broker, self._broker = self._broker, None
        if broker is not None:
            broker.close()

    def load(self, entries: Sequence[Entry], failures_max: int) -> list[Failed]:
        """Send the messages of the entries, and return at most `failures_max` failures.

        A refused message does not stop the batch. The entries after the last allowed failure are sent again later.
        """
        self.open()
        assert self._broker is not None
        if NODE_URL not in self.memory:
            self.memory = self.memory | {NODE_URL: self.setting.url}
        source = self.memory[NODE_URL] + _source_path(self.setting)
        keys = [(change.etag, change.id) for change, _ in entries]
        refused = {index: self._refused[key] for index, key in enumerate(keys) if key in self._refused}
        messages = [
            message
            for index, entry in enumerate(entries)
            if index not in refused
            for message in _messages(index, entry, source, self._confirmed.get(keys[index], 0))
        ]
        receipt = self._broker.send(messages)
        refused |= receipt.refused
        done_count = self._postpone(entries, Receipt(refused, receipt.postponed))
        deletable = entries[:done_count] if self._deleting_queues else ()
        self.processed = [
            change
            for index, (change, loads) in enumerate(deletable)
            if index not in refused and any(to_lower(load.name) in self._deleting_queues for load in loads)
        ]
        failed_indexes = sorted(index for index in refused if index < done_count)
        return [Failed(entries[index][0], LOAD, refused[index]) for index in failed_indexes[:failures_max]]

    def obstacle(self) -> str:
        broker = self._broker
        return "" if broker is None else broker.obstacle()

    def preview(self, entry: Entry, options: Definition) -> dict[str, Any]:
        queues: dict[str, list[dict[str, Any]]] = {}
        for load in entry[1]:
            key, attributes = load.options or (None, None)
            shown = None if attributes is None else dict.fromkeys(_ATTRIBUTES) | attributes
            queues.setdefault(load.name, []).append(
                {"Body": _body(load).decode(), "Attributes": shown, "RoutingKey": key}
            )
        return {"Summary": [{"QueueName": name, "Messages": messages} for name, messages in queues.items()]}

    def _postpone(self, entries: Sequence[Entry], receipt: Receipt) -> int:
        """Record what the broker already has of the postponed entries, and return how many entries precede them."""
        first_missing: dict[int, int] = {}
        for message in receipt.postponed:
            if message.place not in receipt.refused:
                first_missing.setdefault(message.place, message.index_in_document)
        done_count = min(first_missing, default=len(entries))
        self.postponed = len(entries) - done_count
        self._confirmed = {}
        self._refused = {}
        for index, (change, loads) in enumerate(entries[done_count:], done_count):
            self._confirmed[change.etag, change.id] = first_missing.get(index, len(loads))
            if index in receipt.refused:
                self._refused[change.etag, change.id] = receipt.refused[index]
        return done_count


def _messages(entry_index: int, entry: Entry, source: str, start: int) -> Iterator[Message]:
    """Yield the messages of a document from an index on.

    The id of an event is the change vector, so a consumer can tell a repeat. Further events get a number.
    """
    change: Any = entry[0]
    loads = entry[1]
    for index, load in enumerate(loads[start:], start):
        routing_key, script_attributes = load.options or (None, None)
        attributes = {
            "specversion": "1.0",
            "id": change.change_vector + (f"/{index + 1}" if index else ""),
            "type": "ravendb.etl.put",
            "source": source,
            "partitionkey": change.id,
            **{to_lower(name): value for name, value in (script_attributes or {}).items()},
        }
        yield Message(entry_index, index, load.name, routing_key or "", attributes, _body(load))


def _source_path(setting: Setting) -> str:
    """Return the path in the `source` attribute of events, which names the database and the task.

    It also names the script if an earlier script reads the same documents, since their events have the same ids.
    """
    path = f"/{quote(setting.database_name)}/{quote(setting.task['Name'])}"
    collections = {to_lower(name) for name in setting.transform.collections}
    for script in setting.task["Transforms"]:
        if script["Name"] == setting.transform.name:
            break
        if (
            not collections
            or script["ApplyToAllDocuments"]
            or collections.intersection(map(to_lower, script["Collections"]))
        ):
            return f"{path}/{quote(setting.transform.name)}"
    return path


def _body(load: Load[Any]) -> bytes:
    fields = load.fields
    return encode(fields | {METADATA: own_metadata(fields[METADATA])} if METADATA in fields else fields)


def reach_broker(string: Definition, folders: Folders) -> str:
    """Connect to the broker of a connection string, and return its address. Blocks. Raises: PynoriError."""
    if (kind := _type_of(string)) not in BROKERS:
        raise InvalidArgument(f"'BrokerType' must be Kafka or RabbitMq, got '{kind[:40]}'")
    require_extra(to_lower(kind), f"ETL to {kind}")
    with closing(BROKERS[kind](_settings_of(string), folders, False)) as broker:
        broker.send([])
    return QueueTarget.address(string)


def _type_of(definition: Definition) -> str:
    """The `BrokerType` of a task or of a connection string."""
    word = str(definition.get("BrokerType"))
    return next((name for number, name in enumerate(_TYPES) if to_lower(word) in (to_lower(name), str(number))), word)


def _settings_of(string: Definition) -> Definition:
    settings = string.get(f"{_type_of(string)}ConnectionSettings")
    return settings if isinstance(settings, dict) else {}
