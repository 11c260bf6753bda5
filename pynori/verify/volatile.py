"""Finds the parts of an ETL script's output that depend on the clock or on random numbers.

Such values are *volatile*, and cannot be compared with the target. To find them, the script is run in two variants.
Each is prefixed with code that shadows `Date`, `Math.random` and `crypto`, so that the two see clocks that are years
apart and opposite random numbers. Whatever differs between their results is volatile.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from pynori.etl.definitions import Transform

_PAST_MS: Final = 671_958_427_777  # 7,777 days, 7 hours, 7 minutes and 7.777 seconds: all parts of a date differ
_SHADOWS: Final = (
    "var Date = function (...given) {{"
    " const date = new globalThis.Date(...(new.target && given.length ? given : [Date.now()]));"
    " return new.target ? date : String(date); }};"
    " Date.prototype = globalThis.Date.prototype; Date.parse = globalThis.Date.parse; Date.UTC = globalThis.Date.UTC;"
    " Date.now = () => globalThis.Date.now() - {past_ms};"
    " var Math = Object.create(globalThis.Math, {{ random: {{ value: () => {random} }} }}); "
)
_CRYPTO_SHADOW: Final = (
    "var crypto = {{ ...globalThis.crypto,"
    " getRandomValues(array) {{"
    " globalThis.crypto.getRandomValues(array);"
    " new Uint8Array(array.buffer, array.byteOffset, array.byteLength).fill({byte}); return array; }},"
    " getRandomValuesBase64: count =>"
    " globalThis.crypto.getRandomValuesBase64(count).replace(/[^=]/g, '{base64}'),"
    " randomUUID: () => '{uuid}' }}; "
)
_CRYPTO_SHADOWS: Final = (
    _CRYPTO_SHADOW.format(byte=0, base64="A", uuid="00000000-0000-4000-8000-000000000000"),
    _CRYPTO_SHADOW.format(byte=255, base64="w", uuid="ffffffff-ffff-4fff-bfff-ffffffffffff"),
)


def variants_of(transform: Transform) -> list[Transform]:
    """Return the two variants of a script, or only the script itself if it uses neither the clock nor randomness."""
    if not transform.facts.is_volatile:
        return [transform]
    shadows = [_SHADOWS.format(past_ms=0, random=0), _SHADOWS.format(past_ms=_PAST_MS, random=0.9999999999)]
    if "crypto" in transform.facts.words:
        shadows = [shadow + crypto for shadow, crypto in zip(shadows, _CRYPTO_SHADOWS, strict=True)]
    return [replace(transform, source=shadow + transform.source) for shadow in shadows]
