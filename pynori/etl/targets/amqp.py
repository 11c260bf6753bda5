"""A connection to RabbitMQ with one channel, on which many messages can await their confirmation at once.

pika's blocking connection waits for each confirmation on its own, and without a limit. So this one drives pika's event
loop itself, in the calling thread.
"""

from __future__ import annotations

import ast
import logging
import re
import ssl
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qsl, urlencode

from pynori import limits
from pynori.errors import InvalidArgument, Unavailable
from pynori.etl.folders import Folders
from pynori.runtime.net.client_context import create_client_context
from pynori.runtime.scheduling import jobs
from pynori.runtime.time.clock import SystemClock

URL: Final = re.compile(r"(?is)\s*(amqps?)://(?:[^/?#]*@)?([^@/?#]*(?:/[^@?#]*)?)(?:\?[^@]*)?")
TLS_FILES: Final = ("cacertfile", "certfile", "keyfile")
# Maps the name of each TLS option in RabbitMQ's URLs to its spellings in pika's `ssl_options`.
_TLS_OPTIONS: Final = {
    "cacertfile": ("ca_certs", "cafile"),
    "certfile": ("certfile",),
    "keyfile": ("keyfile",),
    "password": ("password",),
    "server_name_indication": ("server_hostname",),
}
_MALFORMED: Final = "the connection string must have the form amqp://USER:PASSWORD@HOST:PORT/VHOST"
_POLL_SECONDS: Final = 0.1  # how soon a wait notices that its task has ended

_now_ms = SystemClock().monotonic_ms


class ChannelClosed(Unavailable):
    """The broker has refused a request by closing the channel. The next request opens another."""

    code = "broker_channel_closed"

    def __init__(self, address: str, reply_code: int, reply_text: str) -> None:
        super().__init__(f"cannot write to {address}: {reply_text}")
        self.reply_code = reply_code


class Publication(NamedTuple):
    exchange: str
    routing_key: str
    body: bytes
    properties: Any


def parse_url(url: str) -> tuple[Any, dict[str, str]]:
    """Return pika's parameters for a URL, and its options for TLS. Opens no file. Raises: InvalidArgument."""
    import pika

    if not URL.fullmatch(url):
        raise InvalidArgument(_MALFORMED)
    base, _, query = url.strip().partition("?")
    options = dict(parse_qsl(query))
    tls = _renamed_ssl_options(options.pop("ssl_options", "None"))
    tls |= {name: options.pop(name) for name in _TLS_OPTIONS if name in options}
    if tls and not base.lower().startswith("amqps:"):
        raise InvalidArgument("options for TLS need a connection string that begins with amqps://")
    if "keyfile" in tls and "certfile" not in tls:
        raise InvalidArgument("the option keyfile needs the option certfile")
    try:
        return pika.URLParameters(f"{base}?{urlencode(options)}"), tls
    except ValueError, TypeError, SyntaxError:
        raise InvalidArgument(f"{_MALFORMED}, with only the options of pika and those for TLS") from None


class Connection:
    """A connection to a broker. Its methods block, and raise Unavailable if the broker cannot be used.

    `on_return` is called with pika's method frame and properties for each message that the broker could not route.
    """

    def __init__(self, url: str, address: str, folders: Folders, on_return: Callable[[Any, Any], None]) -> None:
        import pika

        logging.getLogger("pika").propagate = False
        parameters, tls = parse_url(url)
        if tls:
            parameters.ssl_options = pika.SSLOptions(_tls_context(tls, folders), tls.get("server_name_indication"))
        self.alarm = ""  # why the broker has stopped reading from publishers
        self.confirmed: set[int] = set()  # the indexes of the messages of the last `publish` that the broker has taken
        self._address = address
        self._on_return = on_return
        self._failure: BaseException | None = None  # which has ended the connection
        self._channel: Any = None
        self._closure: Any = None  # why the channel was closed
        self._last_tag = 0  # the channel numbers its messages from 1
        self._pending: dict[int, int] = {}  # by its tag, the index of a message that has no response yet
        self._connection = pika.SelectConnection(parameters, None, self._note_failure, self._note_failure)
        self._connection.add_on_connection_blocked_callback(self._note_alarm)
        self._connection.add_on_connection_unblocked_callback(self._note_alarm)
        self._loop = self._connection.ioloop
        self._loop.activate_poller()
        try:
            self._wait(lambda: self._connection.is_open)
        except BaseException:
            self.close()
            raise

    def call(self, name: str, *arguments: Any, **options: Any) -> None:
        """Call a method of pika's channel, and wait for the response. Raises: ChannelClosed."""
        self._open_channel()
        responses: list[object] = []
        getattr(self._channel, name)(*arguments, **options, callback=responses.append)
        self._wait(lambda: bool(responses))

    def publish(self, publications: Iterable[Publication]) -> None:
        """Send messages, and wait until the broker has taken or refused each. Raises: ChannelClosed."""
        self.confirmed = set()
        self._open_channel()
        for index, publication in enumerate(publications):
            self._channel.basic_publish(*publication, mandatory=True)
            self._last_tag += 1
            self._pending[self._last_tag] = index
        self._wait(lambda: not self._pending)

    def close(self) -> None:
        from pika.exceptions import ConnectionClosedByClient

        connection = self._connection
        if not connection.is_closed and not connection.is_closing and not self.alarm:
            connection.close()
            self._poll_until_closed()
        if not connection.is_closed:  # pika has no public way to leave a broker that does not respond
            connection._terminate_stream(ConnectionClosedByClient(200, "the task has ended"))
            self._poll_until_closed()
        self._loop.close()

    def _open_channel(self) -> None:
        self._wait(lambda: True)
        if self._channel is None:
            self._last_tag, self._pending = 0, {}
            self._channel = self._connection.channel()
            self._channel.add_on_close_callback(self._note_closure)
            self._channel.add_on_return_callback(
                lambda _, method, properties, body: self._on_return(method, properties)
            )
            self._wait(lambda: self._channel.is_open)
            self.call("confirm_delivery", self._note_confirmation)

    def _wait(self, is_done: Callable[[], bool]) -> None:
        """Run pika's event loop until `is_done()` is true. Raises: Unavailable after ETL_TIMEOUT_MS.

        The timeout is suspended during an alarm, in which the broker blocks publishers. Giving up would not help then,
        since the broker would later still deliver what it has been sent.
        """
        began_ms = _now_ms()
        while True:
            self._raise_failure()
            if is_done():
                return
            jobs.check()
            began_ms = _now_ms() if self.alarm else began_ms
            if _now_ms() - began_ms > limits.ETL_TIMEOUT_MS:
                raise Unavailable(f"{self._address} has not responded within {limits.ETL_TIMEOUT_MS / 1_000:g} s")
            self._poll()

    def _raise_failure(self) -> None:
        from pika.exceptions import ChannelClosedByBroker

        closure, self._closure = self._closure, None
        if closure is not None:
            self._channel = None
        if self._failure is None and isinstance(closure, ChannelClosedByBroker):
            raise ChannelClosed(self._address, closure.reply_code, closure.reply_text)
        if (error := self._failure or closure) is not None:
            raise Unavailable(f"cannot write to {self._address}: {str(error) or repr(error)}")

    def _poll(self) -> None:
        timer = self._loop.call_later(_POLL_SECONDS, lambda: None)
        self._loop.poll()
        self._loop.remove_timeout(timer)
        self._loop.process_timeouts()

    def _poll_until_closed(self) -> None:
        end_ms = _now_ms() + limits.ETL_STOP_MS
        while not self._connection.is_closed and _now_ms() < end_ms:
            self._poll()

    def _note_failure(self, connection: object, error: BaseException) -> None:
        self._failure = error

    def _note_closure(self, channel: object, reason: BaseException) -> None:
        self._closure = reason

    def _note_alarm(self, connection: object, frame: Any) -> None:
        self.alarm = getattr(frame.method, "reason", "")

    def _note_confirmation(self, frame: Any) -> None:
        method = frame.method
        tags = (
            [tag for tag in self._pending if tag <= method.delivery_tag] if method.multiple else [method.delivery_tag]
        )
        indexes = [self._pending.pop(tag) for tag in tags if tag in self._pending]
        if method.NAME == "Basic.Ack":
            self.confirmed.update(indexes)


def _renamed_ssl_options(literal: str) -> dict[str, str]:
    """Parse pika's `ssl_options`, a Python literal, and return the options under RabbitMQ's names."""
    names = {spelling: name for name, spellings in _TLS_OPTIONS.items() for spelling in spellings}
    with suppress(ValueError, TypeError, SyntaxError, RecursionError, MemoryError):
        options = ast.literal_eval(literal) or {}
        if isinstance(options, dict) and all(name in names and isinstance(options[name], str) for name in options):
            return {names[name]: value for name, value in options.items()}
    raise InvalidArgument(f"ssl_options must be a Python dict of strings, with keys among {', '.join(names)}")


def _tls_context(options: dict[str, str], folders: Folders) -> ssl.SSLContext:
    """Return a context that verifies the broker's certificate and name. Raises: InvalidArgument."""
    files = {name: folders.allowed(options[name]) for name in TLS_FILES if name in options}
    try:
        context = create_client_context(files.get("cacertfile"))
        if "certfile" in files:
            context.load_cert_chain(files["certfile"], files.get("keyfile"), options.get("password", ""))
    except OSError as error:
        raise InvalidArgument(f"cannot load {' and '.join(map(str, files.values()))}: {error}") from None
    return context
