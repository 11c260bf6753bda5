"""Who may consume and who may change a subscription.

An acknowledgement takes documents away from all other workers, so it counts as a write. A subscription that names its
consumers serves only those, whatever permissions they and others have. A server without certificates knows nobody, and
admits everybody.
"""

from __future__ import annotations

from pynori.errors import Forbidden
from pynori.http.core.access import Permission
from pynori.http.core.audit import about_caller
from pynori.http.core.request import Request
from pynori.security.consumers import consumer_keys
from pynori.subscriptions.definitions import Entry, consumers_of


def is_consumer(request: Request, entry: Entry) -> bool:
    """Return whether a subscription serves the caller of a request, who has read permission."""
    caller = request.caller
    consumers = consumer_keys(consumers_of(entry))
    if not consumers:
        return request.may(Permission.WRITE)
    if not caller.id:
        return True
    if consumers & consumer_keys([caller.name, caller.token_id]):
        return True
    registration = request.server.state.certificates.get(caller.id)  # It knows the thumbprints before a renewal too.
    thumbprints = [consumer.upper() for consumer in consumers]
    return caller.thumbprint in thumbprints or (
        registration is not None and any(map(registration.is_named_by, thumbprints))
    )


def require_control(request: Request, entry: Entry) -> None:
    """Raise Forbidden unless the caller, who has write permission, may change or delete a subscription."""
    if not is_consumer(request, entry):
        action = f"changing the subscription '{entry['SubscriptionName']}' without being one of its consumers"
        request.require(Permission.DATABASE_ADMIN, action)


class ConsumerCheck:
    """Checks one worker, and tells the audit log when it opens a subscription or is refused."""

    def __init__(self, request: Request) -> None:
        self._request = request  # Its caller follows the changes of the token or the certificate.
        self._has_opened = False

    def __call__(self, entry: Entry) -> None:
        caller = self._request.caller
        if not is_consumer(self._request, entry):
            reason = f"{caller.title} is not among the consumers of the subscription '{entry['SubscriptionName']}'"
            if not consumers_of(entry):
                reason += ", and lacks the permission 'write' for its database"
            reason += ". Name it as a consumer with `pynori subscription update --consumer`."
            self._record(entry, outcome="refused", reason=reason)
            raise Forbidden(reason)
        if not self._has_opened:
            self._has_opened = True
            self._record(entry, outcome="opened")

    def _record(self, entry: Entry, **fields: str) -> None:
        request = self._request
        if (audit := request.server.audit) is not None:
            audit.write_frequent(
                "subscription",
                request.caller.name,
                **about_caller(request.caller),
                database=request.database_name,
                subscription=entry["SubscriptionName"],
                **fields,
            )
