"""Finds what an ETL script takes from the clock or from random numbers, and so cannot be compared.

Such a script runs twice, with clocks that are years apart and with opposite random numbers. What differs between the
two results is volatile.
"""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Final

from pynori.etl.definitions import Transform

# `Date` other than with arguments or in `Date.parse` and `Date.UTC`, and `random`.
_VOLATILE: Final = re.compile(r"(?<![\w$.])Date\b(?!\s*(?::|\(\s*[^\s)]|\.\s*(?:parse|UTC)\b))|\brandom\b")
_PAST_MS: Final = 671_958_427_777  # 7,777 days, 7 hours, 7 minutes and 7.777 seconds: all parts of a date differ
_SHADOWS: Final = (
    "var Date = function (...given) {{"
    " const date = new globalThis.Date(...(given.length ? given : [Date.now()]));"
    " return new.target ? date : String(date); }};"
    " Date.prototype = globalThis.Date.prototype; Date.parse = globalThis.Date.parse; Date.UTC = globalThis.Date.UTC;"
    " Date.now = () => globalThis.Date.now() - {past_ms};"
    " var Math = Object.create(globalThis.Math, {{ random: {{ value: () => {random} }} }}); "
)


def variants_of(transform: Transform) -> list[Transform]:
    """Return the script itself if it depends on neither, and otherwise its two variants."""
    if not _VOLATILE.search(transform.code):
        return [transform]
    shadows = [_SHADOWS.format(past_ms=0, random=0), _SHADOWS.format(past_ms=_PAST_MS, random=0.9999999999)]
    return [replace(transform, source=shadow + transform.source) for shadow in shadows]
