"""The interface of the brokers to which ETL sends messages: `rabbitmq.py` and `kafka.py`."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import Final, NamedTuple

from pynori.etl.definitions import Definition
from pynori.etl.folders import Folders

JSON: Final = "application/json"


class Message(NamedTuple):
    place: int  # of its document in the batch
    index_in_document: int
    queue: str  # an exchange or a topic
    routing_key: str
    attributes: dict[str, str]  # of its CloudEvent
    body: bytes


class Receipt(NamedTuple):
    """What has become of some messages. The broker has confirmed those that it does not name."""

    refused: dict[int, str]  # by the place of a document, why one of its messages can never be sent
    postponed: Sequence[Message] = ()  # in their order: there was no room for them, or for one before them


class Broker(ABC):
    """One connection. declares: it creates the queues that are missing. Raises: InvalidArgument, Unavailable."""

    def __init__(self, settings: Definition, folders: Folders, declares: bool) -> None:
        self._address = self.address(settings)

    @classmethod
    @abstractmethod
    def address(cls, settings: Definition) -> str:
        """For people, without passwords."""

    @classmethod
    @abstractmethod
    def is_encrypted(cls, settings: Definition) -> bool: ...

    @classmethod
    def paths(cls, settings: Definition) -> list[str]:
        """Return the local files that are checked when a task is defined. Raises: InvalidArgument."""
        return []

    @abstractmethod
    def obstacle(self) -> str:
        """Return why the broker takes nothing at present, if that is known. Any thread may ask."""

    @abstractmethod
    def send(self, messages: Sequence[Message]) -> Receipt:
        """Send the messages in their order, and wait for the broker's responses. Raises: Unavailable."""

    @abstractmethod
    def close(self) -> None: ...
