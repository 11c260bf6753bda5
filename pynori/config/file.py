"""A settings file as editors save it: TOML, or JSON with the comments and trailing commas that RavenDB allows."""

from __future__ import annotations

import json
import re
import tomllib
from pathlib import Path
from typing import Any

from pynori.errors import BadSetting
from pynori.runtime.encodings import BYTE_ORDER_MARK, evident_encoding

_STRING = r'("(?:[^"\\\n]|\\.)*")'
_COMMENT = re.compile(_STRING + r"|//[^\n]*|/\*.*?\*/", re.DOTALL)
_TRAILING_COMMA = re.compile(_STRING + r"|,(?=\s*[}\]])")


def read_settings_file(path: Path) -> dict[str, Any]:
    """The object of settings in a file. Raises: BadSetting, with the line of what is wrong."""
    try:
        text = _decode(path.read_bytes())
        tree = tomllib.loads(text) if path.suffix.lower() == ".toml" else _parse_json(text)
    except OSError as error:
        raise BadSetting(f"settings: '{path}' cannot be read: {error.strerror}. Give the path of a file.") from None
    except (ValueError, RecursionError) as error:
        raise BadSetting(f"settings: '{path}' must be JSON, or TOML if it is named *.toml: {error}") from None
    if not isinstance(tree, dict):
        raise BadSetting(f"settings: '{path}' must contain an object of settings")
    return tree


def _decode(content: bytes) -> str:
    encoding = evident_encoding(content) or "utf-8"
    try:
        text = content.decode(encoding)
    except UnicodeDecodeError as error:
        line = content.count(b"\n", 0, error.start) + 1
        raise ValueError(f"line {line} is not {encoding.upper()}. Save the file as UTF-8") from None
    return re.sub(r"\r\n?", "\n", text.lstrip(BYTE_ORDER_MARK))


def _parse_json(text: str) -> Any:
    for extra in (_COMMENT, _TRAILING_COMMA):
        # Spaces take its place, so that an error still has its line and column.
        text = extra.sub(lambda match: match[1] or re.sub(r".", " ", match[0]), text)
    return json.loads(text, object_pairs_hook=_merge_sections)


def _merge_sections(members: list[tuple[str, Any]]) -> dict[str, Any]:
    """An object in which a repeated section keeps the settings of both places. Of two values the later one wins."""
    merged: dict[str, Any] = {}
    for name, value in members:
        if isinstance(value, dict) and isinstance(merged.get(name), dict):
            value = _merge_sections([*merged[name].items(), *value.items()])
        merged[name] = value
    return merged
