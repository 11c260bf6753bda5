"""Sends messages to Kafka, and waits until all replicas that are in sync have them."""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import partial
from typing import Any, Final

from pynori import limits
from pynori.errors import InvalidArgument, Unavailable
from pynori.etl.definitions import Definition
from pynori.etl.folders import Folders
from pynori.etl.targets.brokers import JSON, Broker, Message, Receipt
from pynori.letters import to_lower
from pynori.runtime.scheduling import jobs


class Kafka(Broker):
    """An idempotent producer, which keeps the order of each partition through its retries."""

    # Options that a connection string may not set. They run programs or load code, or would give up the order and the
    # confirmation of messages.
    _FORBIDDEN: Final = re.compile(
        r"plugin\..*|.*\.cmd|ssl\.(engine\..*|providers)|test\..*|transactional\.id|enable\.idempotence|(request\.required\.)?acks"
        r"|delivery\.report\.only\.error|.*_cb|on_delivery|logger|debug"
    )
    _FILES: Final = re.compile(r".*\.(location|keytab|file)")
    _TOPIC: Final = re.compile(r"[A-Za-z0-9._-]{1,249}")
    _FAULTS: Final = (
        "MSG_SIZE_TOO_LARGE",
        "RECORD_LIST_TOO_LARGE",
        "INVALID_RECORD",
        "_INVALID_DIFFERENT_RECORD",
        "TOPIC_EXCEPTION",
    )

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
        options = _options_of(settings)
        is_verified = options.get("enable.ssl.certificate.verification", "true").lower() in ("true", "t", "1")
        return is_verified and options.get("security.protocol", "").lower() in ("ssl", "sasl_ssl")

    def obstacle(self) -> str:
        return self._trouble

    def send(self, messages: Sequence[Message]) -> Receipt:
        from confluent_kafka import KafkaException

        refused = {
            e.place: f"'{e.queue[:60]}' is not a valid topic" for e in messages if not self._TOPIC.fullmatch(e.queue)
        }
        try:
            if not self._is_known:  # This detects a wrong address sooner than the timeout of a message would.
                self._producer.list_topics(timeout=limits.CHANNEL_OPEN_MS / 1_000)
                self._is_known = True
        except KafkaException as error:
            self._producer.poll(0)
            raise Unavailable(f"cannot reach {self._address}: {self._trouble or error.args[0].str()}") from None
        self._deliver(messages, refused)
        self._trouble = ""
        return Receipt(refused)

    def close(self) -> None:
        self._producer.purge(blocking=False)
        del self._producer

    def _deliver(self, messages: Sequence[Message], refused: dict[int, str]) -> None:
        """Send the messages of the documents that are not in `refused`, and add those that Kafka refuses.

        Kafka refuses a batch of records as a whole, so its documents are sent again in halves.
        """
        errors: list[tuple[int, Any]] = []
        for message in jobs.checked(messages):
            if message.place not in refused and (error := self._produce(message, errors)) is not None:
                refused[message.place] = self._reason_of(error)
        while self._producer.flush(0.1):
            jobs.check()
        reasons = {place: self._reason_of(error) for place, error in errors}
        suspects = [message for message in messages if message.place in reasons]
        if len(messages) == 1:
            refused |= reasons
        elif suspects:
            self._deliver(suspects[: len(suspects) // 2], refused)
            self._deliver(suspects[len(suspects) // 2 :], refused)

    def _reason_of(self, error: Any) -> str:
        """Return the error's text if a message is to blame for it. Raises: Unavailable."""
        if error.name() not in self._FAULTS:
            raise Unavailable(f"cannot write to {self._address}: {error.str()}. {self._trouble}".strip())
        return str(error.str())

    def _produce(self, message: Message, errors: list[tuple[int, Any]]) -> Any:
        """Queue a message, and return the error if the client itself refuses it. The broker's goes to `errors`."""
        from confluent_kafka import KafkaException

        headers: Any = {f"ce_{name}": value for name, value in message.attributes.items()} | {"content-type": JSON}
        note, key = partial(_note_delivery, errors, message.place), message.attributes["partitionkey"]
        while True:
            try:
                self._producer.produce(message.queue, message.body, key, headers=headers, on_delivery=note)
                return None
            except BufferError:
                jobs.check()
                self._producer.poll(0.1)
            except KafkaException as error:
                return error.args[0]

    def _note_trouble(self, error: Any) -> None:
        if error.name() != "_ALL_BROKERS_DOWN":
            self._trouble = re.sub(r" \(after \d+ms.*", "", error.str())


def _options_of(settings: Definition) -> dict[str, str]:
    given = settings.get("ConnectionOptions")
    listed = given.items() if isinstance(given, dict) else ()
    return {name: to_lower(str(value)) if isinstance(value, bool) else str(value) for name, value in listed}


def _note_delivery(errors: list[tuple[int, Any]], place: int, error: Any, message: object) -> None:
    if error is not None:
        errors.append((place, error))
