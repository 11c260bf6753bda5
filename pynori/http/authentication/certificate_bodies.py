"""Parses and builds the JSON that describes client certificates. Invalid input raises InvalidArgument."""

from __future__ import annotations

import json
import re
from collections.abc import Collection
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

from pynori import limits
from pynori.cluster.model.records import check_name
from pynori.cluster.state.certificates import Rights
from pynori.errors import InvalidArgument
from pynori.http.core.access import ACCESSES, CLEARANCES, KEYS, NAMESPACE_PREFIX
from pynori.http.core.request import Request, one_spelling
from pynori.letters import is_printable, to_lower
from pynori.runtime.time.clock import wire_time
from pynori.runtime.time.timestamps import parse_timestamp
from pynori.server.base.bodies import NAMED_TEXTS, SWITCH, TEXT, not_supported, typed

if TYPE_CHECKING:
    from pynori.security.certificates import Certificate

FIELD_TYPES = {
    **dict.fromkeys(("Name", "SecurityClearance", "Certificate", "Thumbprint", "Password", "NotAfter"), TEXT),
    "Permissions": NAMED_TEXTS,
    "Disabled": SWITCH,
}
MISSING_FEATURES = {
    "TwoFactorAuthenticationKey": "a second factor",
    **dict.fromkeys(("SsoIdentifiers", "SsoServerPublicKeyPinningHashes", "AllowAnySsoServer"), "single sign-on"),
}
# The .NET client writes its last field with commas for colons: "Permissions":{"Shop","Read","Prices","Admin"}
DOTNET_PAIR = re.compile(rb'("[^"]+"),("\w+")')
DOTNET_PERMISSIONS = re.compile(rb',"Permissions":\{(?:%b,?)+\}\}$' % DOTNET_PAIR.pattern)


def definition_of(request: Request) -> dict[str, Any]:
    """Return the request's body with its types checked. Names are case-insensitive, and duplicates are refused."""
    request.body = DOTNET_PERMISSIONS.sub(lambda match: DOTNET_PAIR.sub(rb"\1:\2", match[0]), request.body)
    body = request.json_object()
    json.loads(request.body, object_pairs_hook=_refuse_repeated)  # msgspec silently keeps the last duplicate
    spellings = {to_lower(name): name for name in (*FIELD_TYPES, *MISSING_FEATURES)}
    definition = typed({spellings.get(to_lower(name), name): value for name, value in body.items()}, **FIELD_TYPES)
    for name, feature in MISSING_FEATURES.items():
        if definition.get(name):
            raise not_supported(name, feature)
    return definition


def given_rights(definition: dict[str, Any]) -> Rights:
    """Validate the name, the clearance and the permissions in a definition, and return them."""
    name = (definition.get("Name") or "").strip()
    if not name or not is_printable(name) or len(name) > limits.CERTIFICATE_NAME_SIZE_MAX:
        most = f"CERTIFICATE_NAME_SIZE_MAX ({limits.CERTIFICATE_NAME_SIZE_MAX})"
        raise InvalidArgument(f"'Name' must have 1 to {most} printable characters")
    permissions = {}
    for database, access in (definition.get("Permissions") or {}).items():
        if database.startswith(NAMESPACE_PREFIX):
            from pynori.rpc.names import parse_namespace

            parse_namespace(database.removeprefix(NAMESPACE_PREFIX))
        elif database != KEYS:
            check_name(one_spelling(database))
        permissions[one_spelling(database)] = _one_of(ACCESSES, access, f"the permission for '{database}'")
    clearance = _one_of(CLEARANCES, definition.get("SecurityClearance"), "'SecurityClearance'")
    return Rights(name, clearance, permissions, bool(definition.get("Disabled")))


def given_end(definition: dict[str, Any], now: datetime) -> datetime | None:
    """When a new certificate is to expire. A time without an offset is UTC."""
    text = definition.get("NotAfter")
    if not text:
        return None
    try:
        end = parse_timestamp(text)
        end = end.astimezone(UTC) if end.tzinfo else end.replace(tzinfo=UTC)
    except ValueError, OverflowError:
        raise InvalidArgument(
            f"'NotAfter' must be a timestamp such as 2030-01-31T12:00:00Z, got '{text[:40]}'"
        ) from None
    if end <= now:
        raise InvalidArgument(f"'NotAfter' must be in the future, got '{text}'")
    return end


def shape(certificate: Certificate, rights: Rights, metadata_only: bool = False) -> dict[str, Any]:
    metadata = {
        "Name": rights.name,
        "Thumbprint": certificate.thumbprint,
        "SecurityClearance": rights.clearance,
        "Permissions": rights.permissions,
        "NotAfter": wire_time(certificate.not_after),
        "NotBefore": wire_time(certificate.not_before),
        "CollectionSecondaryKeys": [],
        "CollectionPrimaryKey": "",
        "PublicKeyPinningHash": certificate.pinning_hash,
        "Disabled": rights.disabled,
        "Usage": "RavenServer" if rights.clearance == "ClusterNode" else "Client",
    }
    return metadata if metadata_only else {**metadata, "Certificate": certificate.base64}


def _one_of(words: Collection[str], given: str | None, what: str) -> str:
    """Return the word that `given` spells, case-insensitively, or raise an error that names `what`."""
    for word in words:
        if to_lower(word) == to_lower((given or "").strip()):
            return word
    raise InvalidArgument(f"{what} must be one of {', '.join(words)}, got '{(given or '')[:40]}'")


def _refuse_repeated(pairs: list[tuple[str, Any]]) -> None:
    seen = set()
    for name, _ in pairs:
        if (key := to_lower(one_spelling(name))) in seen:
            raise InvalidArgument(f"the body must name '{name[:60]}' only once")
        seen.add(key)
