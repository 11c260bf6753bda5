"""The kinds of values that settings have. Each says what it allows, and parses a string or raises ValueError."""

from __future__ import annotations

import pwd
import re
from collections.abc import Callable
from dataclasses import dataclass
from ipaddress import ip_network
from pathlib import Path
from typing import Any

from pynori import limits
from pynori.letters import to_lower
from pynori.runtime.net.address import SECURE, SERVER, Address, require_plain, with_scheme

EVERYBODY = "*"  # in a list of hosts or users


@dataclass(frozen=True, slots=True)
class Kind:
    """`parse` turns the text of a value into the value, or raises ValueError. `allowed` says what it takes."""

    allowed: str
    parse: Callable[[str], Any]


def _switch(text: str) -> bool:
    lowered = to_lower(text)
    if lowered in ("true", "1", "yes", "on"):
        return True
    if lowered in ("false", "0", "no", "off"):
        return False
    raise ValueError(text)


def integer_between(low: int, high: int) -> Kind:
    def parse(text: str) -> int:
        value = int(text)
        if not low <= value <= high:
            raise ValueError(text)
        return value

    return Kind(f"an integer from {low} to {high}", parse)


def seconds_or_never() -> Kind:
    longest = 2**31 - 1  # 68 years
    seconds = integer_between(1, longest)
    allowed = f"0 or -1 for no limit, or {seconds.allowed}"
    return Kind(allowed, lambda text: longest if text in ("0", "-1") else seconds.parse(text))


def optional_limit(low: int) -> Kind:
    number = integer_between(low, 2**31 - 1)
    return Kind(f"0 for no limit, or {number.allowed}", lambda text: 0 if int(text) == 0 else number.parse(text))


def one_of(*choices: str) -> Kind:
    by_word = {to_lower(choice): choice for choice in choices}

    def parse(text: str) -> str:
        if to_lower(text) not in by_word:
            raise ValueError(text)
        return by_word[to_lower(text)]

    return Kind("one of " + ", ".join(choices), parse)


def some_of(*choices: str) -> Kind:
    one = one_of(*choices)
    return Kind(
        f"any of {', '.join(choices)}, separated by semicolons",
        lambda text: ";".join(map(one.parse, text.replace(";", " ").replace(",", " ").split() or choices)),
    )


def _address(scheme: str, port: int) -> Kind:
    """An address; a text may leave out the scheme and the port."""

    def parse(text: str) -> str:
        text = with_scheme(text, scheme)
        address = Address.parse(text, scheme, exact=True)
        return str(address if address.is_secure else Address.parse(text, scheme, port))

    secure = f"{SECURE[scheme]}://HOST:PORT, " if scheme in SECURE else ""
    return Kind(f"{secure}{scheme}://HOST:PORT or HOST:PORT", parse)


def parse_plain_address(text: str) -> str:
    address = Address.parse(with_scheme(text), exact=True)
    require_plain(address)
    return str(address)


def _text(text: str) -> str:
    if not text or len(text) > 256 or not text.isprintable():
        raise ValueError(text)
    return text


def parse_embedding_url(text: str) -> str:
    scheme, _, rest = with_scheme(_text(text), "http").partition("://")
    host, _, path = rest.partition("/")
    if scheme not in ("http", "https") or not host or "@" in host or " " in rest:
        raise ValueError(text)
    return f"{scheme}://{host}/{'v1/embeddings' if path in ('', 'v1', 'v1/') else path}"


def thumbprint(text: str, sizes: tuple[int, ...] = (40, 64)) -> str:
    """The upper-case digits of a certificate's hash, as openssl or a browser shows it. Raises: ValueError."""
    # Windows puts an invisible mark before the digits.
    digits = bytes.fromhex(text.rpartition("=")[2].replace(":", "").replace("\u200e", "")).hex().upper()
    if len(digits) not in sizes:
        raise ValueError(text)
    return digits


def parse_thumbprints(text: str) -> tuple[str, ...]:
    return tuple(map(thumbprint, _list_items(text)))


def _list_items(text: str) -> list[str]:
    items = (item.strip("[]'\" ") for item in text.replace(",", ";").split(";"))  # a file may have a list
    return list(filter(None, items))


def parse_networks(text: str) -> tuple[str, ...]:
    networks = [ip_network(item) for item in _list_items(text)]
    if any(network.prefixlen == 0 for network in networks):
        raise ValueError(text)  # every client could name any address as its own
    return tuple(map(str, networks))


def parse_host_names(text: str) -> tuple[str, ...]:
    """Return the host names in a list, whose items may also be URLs or have ports."""
    names = []
    for item in _list_items(text):
        name = item if item == EVERYBODY else Address.parse(with_scheme(item)).host.encode("idna").decode("ascii")
        if name != EVERYBODY and not re.fullmatch(r"[\w.:-]+", name):
            raise ValueError(text)
        names.append(name)
    return tuple(names)


def parse_user_ids(text: str) -> tuple[str, ...]:
    """Return the ids of the users in a list, which gives each by name or by id."""
    items = _list_items(text)
    try:
        return tuple(
            item if item == EVERYBODY or item.isdecimal() else str(pwd.getpwnam(item).pw_uid) for item in items
        )
    except KeyError:
        raise ValueError(text) from None


def parse_node_urls(text: str) -> tuple[str, ...]:
    """Parse pairs of a node and an https address, and return each as NODE=URL."""
    pairs = []
    for item in _list_items(text):
        node, _, url = (part.strip() for part in item.partition("="))
        address = Address.parse(with_scheme(url, "https"), exact=True)
        if not node or not address.is_secure:
            raise ValueError(text)
        pairs.append(f"{node}={address}")
    return tuple(pairs)


def parse_seeds(text: str) -> tuple[str, ...]:
    """Each as HOST:PORT. Whether it has TLS follows from this node's settings."""
    parts = text.replace(",", " ").replace(";", " ").split()
    addresses = [Address.parse(with_scheme(each.rpartition("://")[2]), port=0, exact=True) for each in parts]
    if not all(each.port for each in addresses):
        raise ValueError(text)
    return tuple(dict.fromkeys(each.host_and_port for each in addresses))


def _path(text: str) -> Path:
    if not text or "\0" in text:
        raise ValueError(text)
    return Path(text).expanduser()


SWITCH = Kind("true or false", _switch)
TEXT = Kind("1 to 256 printable characters", _text)
FOLDER = Kind("a path", _path)
MEGABYTES_LIMIT = optional_limit(limits.SCRIPT_SHORT_MEMORY_SIZE_BYTES_MAX // limits.MIB)  # short work is not counted
SERVER_ADDRESS = _address("http", SERVER.port)
TCP_ADDRESS = _address("tcp", 0)
