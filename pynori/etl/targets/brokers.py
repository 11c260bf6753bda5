"""The interface of the brokers to which ETL sends messages: `rabbitmq.py` and `kafka.py`."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import Final, NamedTuple

from pynori.etl.definitions import Definition
from pynori.etl.folders import Folders

JSON: Final = "application/json"


class Message(NamedTuple):
    """One message to send. A document can produce several, which `index_in_document` numbers from 0."""

    place: int  # The index of its document in the batch.
    index_in_document: int
    queue: str  # an exchange or a topic
    routing_key: str
    attributes: dict[str, str]  # of its CloudEvent
    body: bytes


class Receipt(NamedTuple):
    """The outcome of `Broker.send`. Every message that is neither refused nor postponed has been confirmed."""

    refused: dict[int, str]  # By `Message.place`, why a message of that document can never be sent.
    # The messages to send again later, in order. The broker had no room for them, or for an earlier one.
    postponed: Sequence[Message] = ()


class Broker(ABC):
    """One connection to a message broker. If `declares` is true, it creates the queues that are missing.

    Raises: InvalidArgument, Unavailable.
    """

    def __init__(self, settings: Definition, folders: Folders, declares: bool) -> None:
        self._address = self.address(settings)

    @classmethod
    @abstractmethod
    def address(cls, settings: Definition) -> str:
        """Return the broker's address for display, without passwords."""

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
