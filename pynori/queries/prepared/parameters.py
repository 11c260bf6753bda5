"""Checks that the parameters which scripts and results get are exactly those that a request has sent.

The fast path decodes a number such as `1.50` to a float, which would be written as `1.5`. The general path keeps the
digits. So a parameter that may reach a script or a result is encoded again and compared with the request's body, and
the request is declined if the two differ.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec

from pynori.js_syntax.facts import facts_of
from pynori.limits import SCRIPT_SHORT_INPUT_SIZE_MAX
from pynori.queries.json_text import encode
from pynori.queries.match.native import require

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence


class SentParameters(msgspec.Struct, rename="pascal", gc=False):
    """The JSON of each parameter in the body of a request."""

    query_parameters: dict[str, msgspec.Raw] | None = None


_decode_sent = msgspec.json.Decoder(SentParameters).decode


def exact_parameters(names: Iterable[str], parameters: Mapping[str, Any], body: bytes) -> dict[str, Any]:
    """Return the parameters with these names. Decline if the request's body spells a number otherwise.

    A float may have lost digits or trailing zeros when it was decoded, which only the general path keeps.
    """
    exact = {}
    for name in names:
        require("$" + name not in parameters)  # only the general path takes this spelling
        if name in parameters:
            exact[name] = parameters[name]
    names_to_compare = [name for name, value in exact.items() if isinstance(value, float | list | dict)]
    if names_to_compare:
        sent_json = _decode_sent(body).query_parameters or {}
        for name in names_to_compare:
            if name in sent_json:  # otherwise it is a short literal of the query's text
                require(msgspec.json.format(bytes(sent_json[name]), indent=-1) == encode(exact[name]))
    return exact


class ScriptArguments:
    """The parameters that the sources of a script name. The constructor declines a script that reads all of them."""

    def __init__(self, sources: Sequence[str]) -> None:
        facts = facts_of(*sources)
        require(not facts.reads_all_parameters)
        self._names = sorted(facts.parameters)

    def encode(self, parameters: Mapping[str, Any], body: bytes) -> bytes:
        """Return the JSON of those parameters of a request. Decline if it is long, or not exact."""
        arguments = encode(exact_parameters(self._names, parameters, body))
        require(len(arguments) <= SCRIPT_SHORT_INPUT_SIZE_MAX)
        return arguments
