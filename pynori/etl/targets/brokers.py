"""Sends the messages of a batch to RabbitMQ or Kafka, and waits until the broker has confirmed them."""

from __future__ import annotations

import logging
import re
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, Final, NamedTuple

from pynori import limits
from pynori.errors import InvalidArgument, Unavailable
from pynori.etl.definitions import Definition
from pynori.etl.folders import Folders
from pynori.runtime.scheduling import jobs

JSON: Final = "application/json"


class Message(NamedTuple):
    place: int  # of its document in the batch
    queue: str  # an exchange or a topic
    routing_key: str
    attributes: dict[str, str]  # of its CloudEvent
    body: bytes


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

    @abstractmethod
    def send(self, messages: Sequence[Message]) -> dict[int, str]:
        """By the place of its document, why a message was refused. Raises: Unavailable."""

    @abstractmethod
    def close(self) -> None: ...


class RabbitMq(Broker):
    """A batch is a transaction. A message that no queue takes comes back, and is a failure of its document."""

    _URL: Final = re.compile(r"(?is)\s*(amqps?)://(?:[^/?#]*@)?([^@/?#]*(?:/[^@?#]*)?)(?:\?[^@]*)?")
    _TOO_LARGE: Final = re.compile(r"message size \d+ is larger than (?:configured )?max size (\d+)")
    _NAME_SIZE_BYTES_MAX: Final = 255
    _HEADERS_SIZE_BYTES_MAX: Final = 32 * limits.KIB  # they must fit into one frame

    def __init__(self, settings: Definition, folders: Folders, declares: bool) -> None:
        import pika

        super().__init__(settings, folders, declares)
        logging.getLogger("pika").propagate = False
        url = str(settings.get("ConnectionString")).strip()
        try:
            if not self._URL.fullmatch(url) or "ssl_options" in url:  # which would name files
                raise ValueError
            parameters = pika.URLParameters(url)
        except (ValueError, TypeError, SyntaxError):
            raise InvalidArgument(
                "the connection string must have the form amqp://USER:PASSWORD@HOST:PORT/VHOST"
            ) from None
        parameters.blocked_connection_timeout = limits.ETL_TIMEOUT_MS / 1_000
        self._declares = declares
        self._declared: set[tuple[str, str]] = set()
        self._size_bytes_max = limits.DOCUMENT_SIZE_BYTES_MAX  # until the broker has told its own
        self._returned: dict[int, str] = {}
        self._places: dict[tuple[Any, ...], list[int]] = {}  # by what a message that comes back tells of itself
        self._channel: Any = None
        with self._errors():
            self._connection = pika.BlockingConnection(parameters)

    @classmethod
    def address(cls, settings: Definition) -> str:
        found = cls._URL.fullmatch(str(settings.get("ConnectionString")))
        return f"{found[1]}://{found[2]}" if found else "RabbitMQ"

    @classmethod
    def is_encrypted(cls, settings: Definition) -> bool:
        return cls.address(settings).lower().startswith("amqps:")

    def send(self, messages: Sequence[Message]) -> dict[int, str]:
        from pika.exceptions import ChannelClosedByBroker

        with self._errors():
            try:
                return self._send(messages)
            except ChannelClosedByBroker as error:
                if (found := self._TOO_LARGE.search(error.reply_text)) is None:
                    raise
                self._size_bytes_max, self._channel = int(found[1]), None
                self._forget_closure()
                return self._send(messages)

    def close(self) -> None:
        with suppress(Unavailable), self._errors():
            self._connection.close()

    def _send(self, messages: Sequence[Message]) -> dict[int, str]:
        from pika import BasicProperties

        refused = {each.place: reason for each in messages if (reason := self._why_refused(each))}
        messages = [each for each in messages if each.place not in refused]
        for exchange, key in {
            (each.queue, "" if each.queue else each.routing_key) for each in messages
        } - self._declared:
            self._declare(exchange, key)
        if self._channel is None:
            self._channel = self._connection.channel()
            self._channel.add_on_return_callback(self._note_return)
            self._channel.tx_select()
        self._returned, self._places = {}, {}
        for each in jobs.checked(messages):
            headers = {f"cloudEvents:{name}": value for name, value in each.attributes.items()}
            self._places.setdefault((each.queue, each.routing_key, *sorted(headers.items())), []).append(each.place)
            properties = BasicProperties(content_type=JSON, headers=headers, delivery_mode=2)
            self._channel.basic_publish(each.queue, each.routing_key, each.body, properties, mandatory=True)
        jobs.check()
        self._channel.tx_commit()
        self._connection.process_data_events(0)  # what comes back precedes the confirmation
        if self._returned:
            self._declared.clear()  # a queue may have been deleted
        return refused | self._returned

    def _why_refused(self, message: Message) -> str:
        if max(len(message.queue.encode()), len(message.routing_key.encode())) > self._NAME_SIZE_BYTES_MAX:
            return f"the name of an exchange and a routing key can have at most {self._NAME_SIZE_BYTES_MAX} bytes"
        if not message.queue and not message.routing_key:
            return "a message to the default exchange must have the name of its queue as its routing key"
        if 4 * sum(map(len, message.attributes.values())) > self._HEADERS_SIZE_BYTES_MAX:
            return "the attributes of the message are too long"
        is_large = len(message.body) > self._size_bytes_max
        return f"the message is larger than the broker's max_message_size ({self._size_bytes_max})" if is_large else ""

    def _declare(self, exchange: str, key: str) -> None:
        """A fanout exchange with a queue of its name, as in RavenDB. What exists in another form stays as it is."""
        from pika.exceptions import ChannelClosedByBroker

        if self._declares and not (exchange or key).startswith("amq."):
            try:
                channel = self._connection.channel()
                if exchange:
                    channel.exchange_declare(exchange, "fanout", durable=True)
                channel.queue_declare(exchange or key, durable=True)
                if exchange:
                    channel.queue_bind(exchange, exchange)
                channel.close()
            except ChannelClosedByBroker as error:
                if error.reply_code != 406:
                    raise
                self._forget_closure()
        if len(self._declared) >= limits.ETL_BATCH_ITEMS:
            self._declared.clear()
        self._declared.add((exchange, key))

    def _forget_closure(self) -> None:
        """pika reports a channel that the broker has closed once more, with the next events."""
        from pika.exceptions import ChannelClosedByBroker

        with suppress(ChannelClosedByBroker):
            self._connection.process_data_events(0)

    def _note_return(self, channel: object, method: Any, properties: Any, body: bytes) -> None:
        for place in self._places[method.exchange, method.routing_key, *sorted(properties.headers.items())]:
            self._returned[place] = f"no queue takes the routing key '{method.routing_key}' of '{method.exchange}'"

    @contextmanager
    def _errors(self) -> Iterator[None]:
        from pika.adapters.utils.connection_workflow import AMQPConnectorException
        from pika.exceptions import AMQPError

        try:
            yield
        except (AMQPError, AMQPConnectorException, OSError) as error:
            raise Unavailable(f"cannot write to {self._address}: {str(error) or repr(error)}") from None


class Kafka(Broker):
    """An idempotent producer, which keeps the order of each partition through its retries."""

    # These run programs or load code, or would give up the order and the confirmation of messages.
    _FORBIDDEN: Final = re.compile(
        r"plugin\..*|.*\.cmd|ssl\.(engine\..*|providers)|test\..*|transactional\.id|enable\.idempotence|(request\.required\.)?acks"
        r"|delivery\.report\.only\.error|.*_cb|on_delivery|logger|debug"
    )
    _FILES: Final = re.compile(r".*\.(location|keytab|file)")
    _TOPIC: Final = re.compile(r"[A-Za-z0-9._-]{1,249}")
    _FAULTS: Final = ("MSG_SIZE_TOO_LARGE", "RECORD_LIST_TOO_LARGE", "INVALID_RECORD")

    def __init__(self, settings: Definition, folders: Folders, declares: bool) -> None:
        import confluent_kafka

        super().__init__(settings, folders, declares)
        if not settings.get("BootstrapServers"):
            raise InvalidArgument("'KafkaConnectionSettings' must have 'BootstrapServers'")
        if settings.get("UseRavenCertificate"):
            raise InvalidArgument("'UseRavenCertificate' is not supported. Set ssl.certificate.location instead.")
        options: dict[str, Any] = {"message.timeout.ms": limits.ETL_TIMEOUT_MS, "partitioner": "consistent_random"}
        for name, value in _options_of(settings).items():
            if self._FORBIDDEN.fullmatch(name) and (name, value) not in (
                ("acks", "all"),
                ("enable.idempotence", "true"),
            ):
                raise InvalidArgument(f"the Kafka option '{name[:60]}' is not allowed")
            options[name] = str(folders.allowed(value)) if self._FILES.fullmatch(name) and value != "probe" else value
        options |= {"bootstrap.servers": str(settings["BootstrapServers"]), "enable.idempotence": True}
        self._trouble = ""  # what the client has last complained of
        try:
            self._producer = confluent_kafka.Producer(options | {"log_level": 0, "error_cb": self._note_trouble})
        except confluent_kafka.KafkaException as error:
            raise InvalidArgument(f"the options for Kafka are wrong: {error.args[0].str()}") from None
        self._is_known = False  # the cluster has responded

    @classmethod
    def address(cls, settings: Definition) -> str:
        return f"kafka://{settings.get('BootstrapServers')}"

    @classmethod
    def is_encrypted(cls, settings: Definition) -> bool:
        return _options_of(settings).get("security.protocol", "").lower() in ("ssl", "sasl_ssl")

    def send(self, messages: Sequence[Message]) -> dict[int, str]:
        from confluent_kafka import KafkaException

        errors: list[tuple[int, Any]] = []
        refused = {
            e.place: f"'{e.queue[:60]}' is not a valid topic" for e in messages if not self._TOPIC.fullmatch(e.queue)
        }
        try:
            if not self._is_known:  # a wrong address shows sooner than by the timeout of a message
                self._producer.list_topics(timeout=limits.CHANNEL_OPEN_MS / 1_000)
                self._is_known = True
        except KafkaException as error:
            self._producer.poll(0)
            raise Unavailable(f"cannot reach {self._address}: {self._trouble or error.args[0].str()}") from None
        for each in jobs.checked(messages):
            if each.place not in refused:
                self._produce(each, errors)
        while self._producer.flush(0.1):
            jobs.check()
        for place, reason in errors:
            if reason.name() not in self._FAULTS:
                raise Unavailable(f"cannot write to {self._address}: {reason.str()}. {self._trouble}".strip())
            refused[place] = reason.str()
        return refused

    def close(self) -> None:
        self._producer.purge(blocking=False)
        del self._producer

    def _produce(self, message: Message, errors: list[tuple[int, Any]]) -> None:
        from confluent_kafka import KafkaException

        headers: Any = {f"ce_{name}": value for name, value in message.attributes.items()} | {"content-type": JSON}
        note, key = partial(_note_delivery, errors, message.place), message.attributes["partitionkey"]
        while True:
            try:
                return self._producer.produce(message.queue, message.body, key, headers=headers, on_delivery=note)
            except BufferError:
                jobs.check()
                self._producer.poll(0.1)
            except KafkaException as error:
                return errors.append((message.place, error.args[0]))

    def _note_trouble(self, error: Any) -> None:
        if error.name() != "_ALL_BROKERS_DOWN":
            self._trouble = re.sub(r" \(after \d+ms.*", "", error.str())


BROKERS: dict[str, type[Broker]] = {"RabbitMq": RabbitMq, "Kafka": Kafka}


def _options_of(settings: Definition) -> dict[str, str]:
    given = settings.get("ConnectionOptions")
    listed = given.items() if isinstance(given, dict) else ()
    return {name: str(value).lower() if isinstance(value, bool) else str(value) for name, value in listed}


def _note_delivery(errors: list[tuple[int, Any]], place: int, error: Any, message: object) -> None:
    if error is not None:
        errors.append((place, error))
