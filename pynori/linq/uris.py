"""The class Uri of .NET, over `urllib.parse`. In a program, a Uri is the string that its `ToString()` returns."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final
from urllib.parse import quote, unquote, urljoin, urlsplit

_DEFAULT_PORTS: Final = {"http": 80, "https": 443, "ws": 80, "wss": 443, "ftp": 21, "ldap": 389, "mailto": 25}
_NEEDS_HOST: Final = ("http", "https", "ws", "wss", "ftp")
_HOST: Final = re.compile(r"[\w.-]*|[0-9a-f:.]+")
_ESCAPES: Final = re.compile(r"%[0-7][0-9a-f]|(?:%[89a-f][0-9a-f])+", re.IGNORECASE)  # one of ASCII, or a run of UTF-8
_LONE_PERCENT: Final = re.compile(r"%(?![0-9A-Fa-f]{2})")
_RESERVED: Final = "%:/?#[]@!$&'()*+,;="


@dataclass(frozen=True, slots=True)
class Uri:
    """The parts of an absolute URI, escaped. `query` and `fragment` begin with their delimiters."""

    scheme: str
    separator: str  # between the scheme and the rest
    user: str
    host: str
    port: int  # -1: the scheme has none
    path: str
    query: str
    fragment: str

    @property
    def has_default_port(self) -> bool:
        return self.port == _DEFAULT_PORTS.get(self.scheme, -1)

    @property
    def authority(self) -> str:
        return self.host if self.has_default_port else f"{self.host}:{self.port}"

    @property
    def text(self) -> str:
        user = self.user and self.user + "@"
        return f"{self.scheme}{self.separator}{user}{self.authority}{self.path}{self.query}{self.fragment}"


MEMBERS: Final[dict[str, Callable[[Uri], object]]] = {
    "Scheme": lambda uri: uri.scheme,
    "UserInfo": lambda uri: uri.user,
    "Host": lambda uri: uri.host,
    "DnsSafeHost": lambda uri: uri.host.strip("[]"),
    "IdnHost": lambda uri: uri.host.strip("[]").encode("idna").decode(),
    "Port": lambda uri: uri.port,
    "IsDefaultPort": lambda uri: uri.has_default_port,
    "Authority": lambda uri: uri.authority,
    "AbsolutePath": lambda uri: uri.path,
    "LocalPath": lambda uri: unquote(uri.path),
    "Segments": lambda uri: re.findall(r"[^/]*/|[^/]+", uri.path),
    "Query": lambda uri: uri.query,
    "PathAndQuery": lambda uri: uri.path + uri.query,
    "Fragment": lambda uri: uri.fragment,
    "AbsoluteUri": lambda uri: uri.text,
    "IsAbsoluteUri": lambda uri: True,
    "IsFile": lambda uri: uri.scheme == "file",
}


def parse(text: str) -> Uri:
    """Split and normalize an absolute URI, in which a final space stands for %20. Raises ValueError."""
    if text.startswith("/"):  # .NET on Linux takes this for the path of a file
        text = "file://" + quote(text)
    before_fragment, hash_sign, fragment = text.partition("#")
    before_query, question_mark, query = before_fragment.partition("?")
    if before_query.partition(":")[0].lower() in _NEEDS_HOST:
        before_query = before_query.replace("\\", "/")
    parts = urlsplit(before_query)
    has_slashes = before_query[len(parts.scheme) :].startswith("://")
    if parts.scheme == "mailto" and not has_slashes:
        parts = urlsplit("mailto://" + parts.path)
    host = parts.hostname or ""
    if not parts.scheme or not _HOST.fullmatch(host) or (parts.scheme in _NEEDS_HOST and not host):
        raise ValueError(f"the string is not an absolute URI: '{text[:60]}'")
    path = _escape(parts.path)
    return Uri(
        parts.scheme,
        "://" if has_slashes else ":",
        _escape(parts.netloc.rpartition("@")[0]),
        f"[{host}]" if ":" in host else host,
        _DEFAULT_PORTS.get(parts.scheme, -1) if parts.port is None else parts.port,
        _without_dot_segments(path) if has_slashes else path,
        question_mark + _escape(query),
        hash_sign + _escape(fragment),
    )


def _escape(part: str) -> str:
    """Escape what a URI may not contain, and nothing else."""
    return quote(_unescape_unreserved(_LONE_PERCENT.sub("%25", part)), _RESERVED)


def _unescape_unreserved(text: str) -> str:
    def unescape(escapes: re.Match[str]) -> str:
        characters = unquote(escapes[0], errors="surrogateescape")
        is_plain = characters.isprintable() and characters not in _RESERVED + "\\"
        return characters if is_plain else escapes[0]

    return _ESCAPES.sub(unescape, text)


def _without_dot_segments(path: str) -> str:
    segments: list[str] = []
    for segment in path.split("/")[1:]:
        if segment == "..":
            del segments[-1:]
        elif segment != ".":
            segments.append(segment)
    if path.endswith(("/.", "/..")):
        segments.append("")
    return "/" + "/".join(segments)


def absolute_uri(text: str) -> str:
    """`new Uri(text)`."""
    return _unescape_unreserved(parse(text.strip()).text)


def absolute_uri_or_null(text: str) -> str | None:
    try:
        return absolute_uri(text)
    except ValueError:
        return None


def combined_uri(base: str, relative: str) -> str:
    """`new Uri(base, relative)`."""
    return absolute_uri(urljoin(parse(base).text, relative.strip()))


def escape_data(text: str) -> str:
    return quote(text, "")


def unescape_data(text: str) -> str:
    return unquote(text)
