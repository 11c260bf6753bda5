"""Writes log lines to stderr, as short text or as JSON objects, and to files if a folder is configured.

A line has a time, a level, a source (the part of the program), the node, a message and named fields. The levels are
trace, debug, info, warn and error, and a start without problems writes no warnings. Logging to a full or closed stream
raises no error, because it must not fail the work that is being reported. If the stream blocks, lines are dropped (see
`log_output.py`).

Names that users choose may contain anything, including line breaks and terminal control sequences. Every line therefore
passes through `one_line`, which escapes such characters, and through `mask_tokens`.
"""

from __future__ import annotations

import contextlib
import logging
import re
import sys
import traceback
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, TextIO

import msgspec

from pynori import limits
from pynori.runtime.reporting import node_names
from pynori.runtime.threadsafe.ring import Ring

FILE_NAME = "pynori.log"
LEVELS = {"trace": 5, "debug": logging.DEBUG, "info": logging.INFO, "warn": logging.WARNING, "error": logging.ERROR}
_LEVEL_NAMES = {number: name for name, number in LEVELS.items()}
_COLORS = {"warn": "\x1b[33m", "error": "\x1b[31m"}
_logger = logging.getLogger("pynori")
_logger.propagate = False
# An embedded Pynori does not call `configure`: its lines go only to handlers that the program gives to "pynori".
_logger.addHandler(logging.NullHandler())
RECENT = Ring[tuple[int, str]](limits.LOG_LINES_KEPT)  # the level and the JSON of each line since `configure`
_name_nodes: Callable[[str], str] = str  # set once, by `name_nodes`


# Line breaks of any kind, terminal control characters, characters that change the text direction, and surrogates.
_ESCAPES = {
    code: f"\\u{code:04x}"
    for codes in ((0, 32), (127, 160), (0x2028, 0x202F), (0x2066, 0x206A), (0xD800, 0xE000))
    for code in range(*codes)
} | {ord("\n"): "\\n", ord("\r"): "\\r", ord("\t"): "\\t"}
# An API token of `security/tokens.py`: whole or truncated, and also as a URL may spell it.
_TOKEN = re.compile(r"(pynori(?:_|%5f)[0-9a-f]{16}(?:_|%5f))[0-9a-f]+", re.IGNORECASE)


def mask_tokens(text: str) -> str:
    """Remove the secret of each API token from a text."""
    return _TOKEN.sub(r"\1***", text)


def one_line(text: str) -> str:
    """Replace line breaks, control characters and the like with their JSON escapes."""
    return text if text.isprintable() else text.translate(_ESCAPES)


def configure(level: str, form: str, node: str, directory: Path | None = None, stream: TextIO | None = None) -> None:
    """Send lines from `level` up to `stream` (stderr) as `form`, "text" or "json", and to files in `directory`."""
    from pynori.runtime.reporting.log_output import DescriptorHandler, DroppingHandler

    stream = stream or sys.stderr
    is_inherited = stream is sys.__stderr__
    terminal = DescriptorHandler(stream.fileno()) if is_inherited else logging.StreamHandler(stream)
    terminal.setFormatter(JsonFormatter(node) if form == "json" else TextFormatter(stream.isatty()))
    recent = _RecentLines()
    recent.setFormatter(JsonFormatter(node))
    handlers: list[logging.Handler] = [DroppingHandler(terminal) if is_inherited else terminal, recent]
    if directory is not None:
        from logging.handlers import RotatingFileHandler

        directory.mkdir(parents=True, exist_ok=True)
        file = RotatingFileHandler(
            directory / FILE_NAME,
            maxBytes=limits.LOG_FILE_SIZE_BYTES_MAX,
            backupCount=limits.LOG_FILES_KEPT,
            encoding="utf-8",
        )
        file.setFormatter(JsonFormatter(node))
        handlers.append(DroppingHandler(file))
    for old in list(_logger.handlers):
        _logger.removeHandler(old)
        old.close()
    for handler in handlers:
        _logger.addHandler(handler)
    logging.raiseExceptions = False
    set_level(level)


def name_nodes(apply_names: Callable[[str], str]) -> None:
    """Pass later messages about the cluster through a function that names its nodes. Any thread may call it."""
    global _name_nodes
    _name_nodes = apply_names


def is_configured() -> bool:
    return any(isinstance(handler, _RecentLines) for handler in _logger.handlers)


def set_level(level: str) -> None:
    """Change what is written from now on; `level` is one of LEVELS."""
    _logger.setLevel(LEVELS[level])


def level() -> str:
    """The level in force."""
    return _LEVEL_NAMES.get(_logger.level, "info")


def trace(source: str, message: str, **fields: Any) -> None:
    _write("trace", source, message, fields)


def debug(source: str, message: str, **fields: Any) -> None:
    _write("debug", source, message, fields)


def info(source: str, message: str, **fields: Any) -> None:
    _write("info", source, message, fields)


def warn(source: str, message: str, **fields: Any) -> None:
    _write("warn", source, message, fields)


def error(source: str, message: str, **fields: Any) -> None:
    """Log a failure. Pass the exception as the field `error`."""
    _write("error", source, message, fields)


def _write(level_name: str, source: str, message: str, fields: dict[str, Any]) -> None:
    number = LEVELS[level_name]
    if _logger.isEnabledFor(number):
        message = message[: limits.LOG_MESSAGE_SIZE_MAX]
        if source in node_names.LOG_SOURCES:
            message = _name_nodes(message)
        _logger.log(number, "%s", message, extra={"source": source, "fields": fields})


class _RecentLines(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        with contextlib.suppress(TypeError, ValueError):  # a line that cannot be formatted must not fail its work
            RECENT.add((record.levelno, self.format(record)))


def _fields_of(record: logging.LogRecord) -> dict[str, Any]:
    """Return the fields of a record, with the exception that a caller of `logging` has given as `exc_info`."""
    fields: dict[str, Any] = getattr(record, "fields", {})
    error = record.exc_info[1] if record.exc_info else None
    return fields if error is None else {**fields, "error": error}


class JsonFormatter(logging.Formatter):
    """One JSON object per line: ts, level, src, node, msg, then the fields."""

    def __init__(self, node: str) -> None:
        super().__init__()
        self._node = node

    def format(self, record: logging.LogRecord) -> str:
        timestamp = datetime.fromtimestamp(record.created, UTC)
        line: dict[str, Any] = {
            "ts": timestamp.strftime("%Y-%m-%dT%H:%M:%S.") + f"{timestamp.microsecond // 1000:03d}Z",
            "level": _LEVEL_NAMES.get(record.levelno, "info"),
            "src": getattr(record, "source", record.name),
            "node": self._node,
            "msg": record.getMessage(),
        }
        for name, value in _fields_of(record).items():
            if isinstance(value, BaseException):
                line["err"] = f"{type(value).__name__}: {value}"
                line["err.code"] = getattr(value, "code", "")
                line["stack"] = "".join(traceback.format_exception(value))
            else:
                line[name] = value
        try:
            text = msgspec.json.encode(line, enc_hook=str)
        except UnicodeEncodeError:  # A string has a lone surrogate.
            text = msgspec.json.encode({name: one_line(str(value)) for name, value in line.items()})
        return mask_tokens(one_line(text.decode("utf-8")))


class TextFormatter(logging.Formatter):
    """Short lines for people: time, level unless it is info, source, message, fields as name=value."""

    def __init__(self, colored: bool) -> None:
        super().__init__()
        self._colored = colored

    def format(self, record: logging.LogRecord) -> str:
        level_name = _LEVEL_NAMES.get(record.levelno, "info")
        timestamp = datetime.fromtimestamp(record.created).strftime("%H:%M:%S")
        label = "" if level_name == "info" else f"{level_name} "
        if self._colored and level_name in _COLORS:
            label = f"{_COLORS[level_name]}{label}\x1b[0m"
        fields = _fields_of(record)
        extras = "".join(f" {name}={value}" for name, value in fields.items() if not isinstance(value, BaseException))
        text = f"{timestamp} {label}" + one_line(
            f"{getattr(record, 'source', record.name)}: {record.getMessage()}{extras}"
        )
        errors = [
            value for value in fields.values() if isinstance(value, BaseException) and value.__traceback__ is not None
        ]
        if errors and record.levelno >= logging.ERROR:
            stack = "".join(traceback.format_exception(errors[0])).rstrip()
            text += "".join(f"\n  {one_line(line)}" for line in stack.split("\n"))  # indented, unlike a log line
        return mask_tokens(text)
