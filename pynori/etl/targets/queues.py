"""ETL to queues: each loaded object becomes a CloudEvent in binary mode, whose attributes are headers.

A batch is confirmed by the broker before its position is stored, and a repeat keeps its order. So each message arrives
at least once, and the last one of a document is its newest. `brokers.py` speaks to RabbitMQ and Kafka.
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
from pynori.etl.targets.brokers import BROKERS, Broker, Message
from pynori.parts.fields import OBJECTS, SWITCH, TEXT, typed
from pynori.runtime.extras import require_extra

_ATTRIBUTES: Final = ("Id", "Type", "Source", "PartitionKey", "DataSchema", "Subject", "Time")
_TYPES: Final = ("None", "Kafka", "RabbitMq", "AzureQueueStorage", "AmazonSqs", "AzureServiceBus")  # by their numbers


class QueueTarget(Target):
    takes_deletions = False

    def __init__(self, setting: Setting) -> None:
        super().__init__(setting)
        queues = setting.task.get("Queues") or ()
        self._emptying = {each["Name"].lower() for each in queues if each.get("DeleteProcessedDocuments")}
        self._source = f"{setting.url}/{quote(setting.database.name)}/{quote(setting.task['Name'])}"
        self._broker: Broker | None = None

    @classmethod
    def checked(cls, task: dict[str, Any]) -> dict[str, Any]:
        task = typed(task, Queues=OBJECTS, SkipAutomaticQueueDeclaration=SWITCH)
        if (broker := _type_of(task)) not in BROKERS:
            raise InvalidArgument(
                f"ETL to the broker '{broker[:40]}' is not supported. 'BrokerType' must be Kafka or RabbitMq."
            )
        queues = [typed(each, Name=TEXT, DeleteProcessedDocuments=SWITCH) for each in task.get("Queues") or ()]
        if any(each.get("Name") is None for each in queues):
            raise InvalidArgument("each of 'Queues' must have a 'Name'")
        skips = bool(task.get("SkipAutomaticQueueDeclaration"))
        return task | {"BrokerType": broker, "Queues": queues, "SkipAutomaticQueueDeclaration": skips}

    @classmethod
    def admit(cls, task: Definition, string: Definition) -> None:
        if _type_of(string) != task["BrokerType"]:
            raise InvalidArgument(
                f"the task is for {task['BrokerType']}, but its connection string for {_type_of(string)}"
            )
        require_extra(task["BrokerType"].lower(), f"ETL to {task['BrokerType']}")

    @classmethod
    def address(cls, string: Definition) -> str:
        broker = BROKERS.get(_type_of(string))
        return broker.address(_settings_of(string)) if broker else _type_of(string)

    @classmethod
    def shape(cls, string: Definition) -> dict[str, Any]:
        return {"BrokerType": _type_of(string), "Url": cls.address(string)}

    @classmethod
    def is_encrypted(cls, string: Definition) -> bool:
        broker = BROKERS.get(_type_of(string))
        return broker is not None and broker.is_encrypted(_settings_of(string))

    @classmethod
    def flavour(cls, task: Definition) -> str:
        return str(task["BrokerType"]).lower()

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
        """A refused message does not end the batch. What follows the last allowed failure is sent again later."""
        self.open()
        assert self._broker is not None
        refused = self._broker.send(
            [each for place, entry in enumerate(entries) for each in self._messages(place, entry)]
        )
        self.processed = [
            change
            for place, (change, loads) in enumerate(entries if self._emptying else ())
            if place not in refused and any(load.name.lower() in self._emptying for load in loads)
        ]
        return [Failed(entries[place][0], LOAD, refused[place]) for place in sorted(refused)[:failures_max]]

    def preview(self, entry: Entry, options: Definition) -> dict[str, Any]:
        queues: dict[str, list[dict[str, Any]]] = {}
        for load in entry[1]:
            key, attributes = load.options or (None, None)
            shown = None if attributes is None else dict.fromkeys(_ATTRIBUTES) | attributes
            queues.setdefault(load.name, []).append(
                {"Body": _body(load).decode(), "Attributes": shown, "RoutingKey": key}
            )
        return {"Summary": [{"QueueName": name, "Messages": messages} for name, messages in queues.items()]}

    def _messages(self, place: int, entry: Entry) -> Iterator[Message]:
        """The id of an event is the change vector, so a consumer can tell a repeat. Further events get a number."""
        change: Any = entry[0]
        counts: dict[str, int] = {}
        for load in entry[1]:
            key, given = load.options or (None, None)
            counts[load.name] = count = counts.get(load.name, 0) + 1
            attributes = {
                "specversion": "1.0",
                "id": change.change_vector + (f"/{count}" if count > 1 else ""),
                "type": "ravendb.etl.put",
                "source": self._source,
                "partitionkey": change.id,
                **{name.lower(): value for name, value in (given or {}).items()},
            }
            yield Message(place, load.name, key or "", attributes, _body(load))


def _body(load: Load[Any]) -> bytes:
    fields = load.fields
    return encode(fields | {METADATA: own_metadata(fields[METADATA])} if METADATA in fields else fields)


def reach_broker(string: Definition, folders: Folders) -> str:
    """Connect to the broker of a connection string, and return its address. Blocks. Raises: PynoriError."""
    if (kind := _type_of(string)) not in BROKERS:
        raise InvalidArgument(f"'BrokerType' must be Kafka or RabbitMq, got '{kind[:40]}'")
    require_extra(kind.lower(), f"ETL to {kind}")
    with closing(BROKERS[kind](_settings_of(string), folders, False)) as broker:
        broker.send([])
    return QueueTarget.address(string)


def _type_of(given: Definition) -> str:
    """The `BrokerType` of a task or of a connection string."""
    word = str(given.get("BrokerType"))
    return next((each for number, each in enumerate(_TYPES) if word.lower() in (each.lower(), str(number))), word)


def _settings_of(string: Definition) -> Definition:
    found = string.get(f"{_type_of(string)}ConnectionSettings")
    return found if isinstance(found, dict) else {}
