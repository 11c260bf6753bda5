"""The tokens of one source, for callers that look for a form such as a call or a member access."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from pynori.js_syntax.tokens import CLOSING_BRACKETS, INVALID, NAME, PROPERTY, PUNCTUATION, TEMPLATE, Token, tokenize

_NOTHING: Final = Token(PUNCTUATION, "", 0, True)


class Code:
    """A position is an index into `tokens`. Before the first token and after the last, there is one without text."""

    def __init__(self, source: str) -> None:
        self.source = source
        self.tokens = list(tokenize(source))
        self._closing_positions: dict[int, int] = {}
        open_positions: list[int] = []
        for position, token in enumerate(self.tokens):
            if open_positions and _closes_bracket(token):
                self._closing_positions[open_positions.pop()] = position
            if _opens_bracket(token):
                open_positions.append(position)

    def __getitem__(self, position: int) -> Token:
        return self.tokens[position] if 0 <= position < len(self.tokens) else _NOTHING

    @property
    def is_certain(self) -> bool:
        """Whether the engine, if it accepts the source, certainly reads the same tokens."""
        return not any(token.is_guess or token.kind == INVALID for token in self.tokens)

    def has(self, position: int, *texts: str) -> bool:
        """Return whether the tokens from a position on have these texts."""
        return all(self[position + offset].text == text for offset, text in enumerate(texts))

    def positions_of(self, *kinds: str) -> Iterator[int]:
        """Yield the positions of the tokens of these kinds."""
        return (position for position, token in enumerate(self.tokens) if token.kind in kinds)

    def closing(self, position: int) -> int:
        """Return the position of the bracket that closes the one at a position, or the end if there is none."""
        return self._closing_positions.get(position, len(self.tokens))

    def items(self, position: int) -> list[range]:
        """Return the positions of each argument, element or member within the bracket that opens at a position."""
        items = []
        end = self.closing(position)
        start = position + 1
        at = start
        while at < end:
            if self[at].text == ",":
                items.append(range(start, at))
                start = at + 1
            at = self.closing(at) if _opens_bracket(self[at]) else at + 1
        return [*items, range(start, end)] if start < end else items

    def call_after(self, position: int) -> int | None:
        """Return the position of the parenthesis that calls the value which ends at a position, or None."""
        opening = position + 2 if self[position + 1].text == "?." else position + 1
        return opening if self[opening].text == "(" else None

    def member_after(self, position: int) -> tuple[str, int] | None:
        """Return the name in the `.name` or `['name']` after a position, and the position of its last token.

        Return None if anything else follows, such as a key that is computed at run time.
        """
        if self[position + 2].kind == PROPERTY:
            return self[position + 2].value, position + 2
        opening = position + 2 if self[position + 1].text == "?." else position + 1
        if self[opening].text == "[" and self[opening + 1].is_literal_string and self[opening + 2].text == "]":
            return self[opening + 1].value, opening + 2
        return None

    def is_variable(self, position: int) -> bool:
        """Return whether a token is a name other than a property or the key in `{ key: value }`."""
        if self[position].kind != NAME:
            return False
        return self[position + 1].text != ":" or self[position - 1].text not in ("{", ",")


def _opens_bracket(token: Token) -> bool:
    return token.text in CLOSING_BRACKETS or (token.kind == TEMPLATE and token.text[-1] == "{")


def _closes_bracket(token: Token) -> bool:
    return token.text in (")", "]", "}") or (token.kind == TEMPLATE and token.text[0] == "}")
