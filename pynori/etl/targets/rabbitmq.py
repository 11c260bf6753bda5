"""Sends messages to RabbitMQ. A message counts as sent only when the broker has confirmed it.

Messages are published in *windows*: groups that are sent together before their confirmations are awaited. The window
size doubles each time all messages are confirmed. A full queue refuses a message, which ends the attempt, and the next
attempt starts with a window of one. A message that the broker cannot route to any queue is returned, and its document
fails.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Sequence
from typing import Any, Final

from pynori import limits
from pynori.etl.definitions import Definition
from pynori.etl.folders import Folders
from pynori.etl.targets.amqp import TLS_FILES, URL, ChannelClosed, Connection, Publication, parse_url
from pynori.etl.targets.brokers import JSON, Broker, Message, Receipt

WINDOW_MESSAGES_MAX: Final = 1_024
_SMALL_SIZE_BYTES: Final = 16 * limits.KIB  # a broker is assumed to take a message of this size
_NAME_SIZE_BYTES_MAX: Final = 255
_HEADERS_SIZE_BYTES_MAX: Final = 32 * limits.KIB  # they must fit into one frame
_TOO_LARGE: Final = re.compile(r"message size \d+ is larger than (?:configured )?max size (\d+)")
_EXISTS_IN_ANOTHER_FORM: Final = 406


class RabbitMq(Broker):
    def __init__(self, settings: Definition, folders: Folders, declares: bool) -> None:
        super().__init__(settings, folders, declares)
        self._declares = declares
        self._declared: set[tuple[str, str]] = set()
        self._size_bytes_max = limits.DOCUMENT_SIZE_BYTES_MAX  # until the broker has told its own
        self._proven_size_bytes = _SMALL_SIZE_BYTES  # of the largest message that it has confirmed
        self._window_count = 1
        self._has_been_full = False
        self._refusal = ""  # why the last attempt has ended early
        self._returned: dict[int, str] = {}  # Why messages could not be routed, by `Message.place`.
        # Finds the documents of a returned message, by its exchange, routing key and headers.
        self._places: dict[tuple[Any, ...], list[int]] = {}
        self._connection = Connection(_url_of(settings), self._address, folders, self._note_return)

    @classmethod
    def address(cls, settings: Definition) -> str:
        match = URL.fullmatch(_url_of(settings))
        return f"{match[1]}://{match[2]}" if match else "RabbitMQ"

    @classmethod
    def is_encrypted(cls, settings: Definition) -> bool:
        return cls.address(settings).lower().startswith("amqps:")

    @classmethod
    def paths(cls, settings: Definition) -> list[str]:
        if not URL.fullmatch(_url_of(settings)):
            return []  # a placeholder, which a task reports when it runs
        _, tls = parse_url(_url_of(settings))
        return [tls[name] for name in TLS_FILES if name in tls]

    def obstacle(self) -> str:
        alarm = self._connection.alarm
        return f"the broker blocks publishers ({alarm})" if alarm else self._refusal

    def send(self, messages: Sequence[Message]) -> Receipt:
        refused = self._find_unfit(messages)
        waiting = deque(message for message in messages if message.place not in refused)
        destinations = {(message.queue, "" if message.queue else message.routing_key) for message in waiting}
        for exchange, queue in destinations - self._declared:
            self._declare(exchange, queue)
        self._returned = {}
        while waiting:
            window = self._take_window(waiting)
            try:
                self._publish(window)
            except ChannelClosed as closure:
                if (size := _TOO_LARGE.search(str(closure))) is None:
                    raise
                # The broker has told its size limit. Fail the documents that exceed it, and send the rest again.
                self._size_bytes_max = int(size[1])
                unsent = [*self._unconfirmed(window), *waiting]
                unfit = self._find_unfit(unsent)
                if not unfit:
                    raise
                refused |= unfit
                waiting = deque(message for message in unsent if message.place not in refused)
                continue
            if unconfirmed := self._unconfirmed(window):
                self._note_full(unconfirmed[0])
                return Receipt(refused | self._returned, [*unconfirmed, *waiting])
            self._refusal = ""
            self._window_count = min(2 * self._window_count, WINDOW_MESSAGES_MAX)
            self._proven_size_bytes = max(self._proven_size_bytes, len(window[0].body))
        return Receipt(refused | self._returned)

    def close(self) -> None:
        self._connection.close()

    def _take_window(self, waiting: deque[Message]) -> list[Message]:
        """Remove and return the next messages that are sent together.

        One that may be too large goes alone, since it would close the channel with the confirmations of the others.
        Once a queue has been full, each message of a document waits for the one before, which it could overtake.
        """
        window = [waiting.popleft()]
        while waiting and len(window) < self._window_count:
            last, following = window[-1], waiting[0]
            if max(len(last.body), len(following.body)) > self._proven_size_bytes:
                break
            if self._has_been_full and following.place == last.place:
                break
            window.append(waiting.popleft())
        return window

    def _publish(self, window: Sequence[Message]) -> None:
        from pika import BasicProperties

        self._places = {}
        publications = []
        for message in window:
            headers = {f"cloudEvents:{name}": value for name, value in message.attributes.items()}
            identity = (message.queue, message.routing_key, *sorted(headers.items()))
            self._places.setdefault(identity, []).append(message.place)
            properties = BasicProperties(content_type=JSON, headers=headers, delivery_mode=2)
            publications.append(Publication(message.queue, message.routing_key, message.body, properties))
        self._connection.publish(publications)

    def _unconfirmed(self, window: Sequence[Message]) -> list[Message]:
        return [message for index, message in enumerate(window) if index not in self._connection.confirmed]

    def _note_full(self, message: Message) -> None:
        self._has_been_full = True
        self._window_count = 1
        queue = f"a queue of the exchange '{message.queue}'" if message.queue else f"the queue '{message.routing_key}'"
        self._refusal = f"{queue} refuses messages, and is probably full"

    def _find_unfit(self, messages: Sequence[Message]) -> dict[int, str]:
        """Return, by `Message.place`, the documents that have a message which can never be sent, with the reason."""
        return {message.place: reason for message in messages if (reason := self._why_unfit(message))}

    def _why_unfit(self, message: Message) -> str:
        if max(len(message.queue.encode()), len(message.routing_key.encode())) > _NAME_SIZE_BYTES_MAX:
            return f"the name of an exchange and a routing key can have at most {_NAME_SIZE_BYTES_MAX} bytes"
        if not message.queue and not message.routing_key:
            return "a message to the default exchange must have the name of its queue as its routing key"
        if 4 * sum(map(len, message.attributes.values())) > _HEADERS_SIZE_BYTES_MAX:
            return "the attributes of the message are too long"
        is_large = len(message.body) > self._size_bytes_max
        return f"the message is larger than the broker's max_message_size ({self._size_bytes_max})" if is_large else ""

    def _declare(self, exchange: str, queue: str) -> None:
        """Create a queue, or a fanout exchange that is bound to a queue of the same name, as RavenDB does.

        If the exchange already exists with other properties, its bindings are left alone. If the queue does, for
        example as a quorum queue, it is bound as it is.
        """
        if self._declares and not (exchange or queue).startswith("amq."):
            if not exchange:
                self._declare_unless_different("queue_declare", queue)
            elif self._declare_unless_different("exchange_declare", exchange, "fanout"):
                self._declare_unless_different("queue_declare", exchange)
                self._connection.call("queue_bind", exchange, exchange)
        if len(self._declared) >= limits.ETL_BATCH_ITEMS:
            self._declared.clear()
        self._declared.add((exchange, queue))

    def _declare_unless_different(self, method: str, *arguments: str) -> bool:
        try:
            self._connection.call(method, *arguments, durable=True)
        except ChannelClosed as closure:
            if closure.reply_code != _EXISTS_IN_ANOTHER_FORM:
                raise
            return False
        return True

    def _note_return(self, method: Any, properties: Any) -> None:
        """Record that the broker could not route a message. It returns such a message before it confirms it."""
        self._declared.clear()  # a queue may have been deleted
        for place in self._places.get((method.exchange, method.routing_key, *sorted(properties.headers.items())), ()):
            self._returned[place] = f"no queue takes the routing key '{method.routing_key}' of '{method.exchange}'"


def _url_of(settings: Definition) -> str:
    return str(settings.get("ConnectionString"))
