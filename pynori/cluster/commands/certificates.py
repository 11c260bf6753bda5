"""Commands about the certificates of clients and nodes. Each is a value of the table `cluster`, see TABLES.md.

The commands themselves protect the certificates of cluster admins, so a node that is behind cannot overlook one.

Nodes publish only fingerprints, so no key enters the log. PROTOCOL.md has the steps of a renewal.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from pynori import limits
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model import topology
from pynori.errors import Forbidden, InvalidArgument, LimitExceeded

PREFIX = "certificate/"  # of a key; the identity follows
CLUSTER_CLEARANCES = ("ClusterAdmin", "ClusterNode")


def put(view: View, fields: Fields, index: int) -> None:
    """Register a certificate in the place of the one with its identity. fields: registration, by_cluster_admin."""
    registration = fields["registration"]
    key = PREFIX + registration["identity"]
    earlier = view.get("cluster", key)
    if earlier is None and len(view.keys("cluster", PREFIX)) >= limits.CERTIFICATES_MAX:
        raise LimitExceeded(f"a cluster can have at most {limits.CERTIFICATES_MAX} certificates (CERTIFICATES_MAX)")
    check_clearance(fields, earlier or registration, registration)
    view.put("cluster", key, _with_renewals(registration, _thumbprints(earlier) if earlier else []))


def renewed(view: View, fields: Fields, index: int) -> None:
    """A client has shown a renewal. fields: identity, thumbprint."""
    key = PREFIX + fields["identity"]
    if known := view.get("cluster", key):
        view.put("cluster", key, _with_renewals(known, [fields["thumbprint"], *known["renewals"]]))


def edit(view: View, fields: Fields, index: int) -> None:
    """fields: thumbprint, rights, by_cluster_admin."""
    key = _key_of(view, fields["thumbprint"])
    if key is None:
        raise InvalidArgument(f"the cluster has no certificate with the thumbprint '{fields['thumbprint']}'")
    earlier = view.get("cluster", key)
    edited = {**earlier, "rights": dict(fields["rights"])}
    check_clearance(fields, earlier, edited)
    view.put("cluster", key, edited)


def delete(view: View, fields: Fields, index: int) -> None:
    """fields: thumbprint, by_cluster_admin. A certificate that is not there is no error."""
    key = _key_of(view, fields["thumbprint"])
    if key is not None:
        check_clearance(fields, view.get("cluster", key))
        view.delete("cluster", key)


def forget_database(view: View, database: str, prefix: str) -> None:
    """Take a database out of the permissions under a key prefix, which would else reach the next one of its name."""
    for key in view.keys("cluster", prefix):
        known = view.get("cluster", key)
        rights = known["rights"]
        kept = {name: access for name, access in rights["permissions"].items() if name.lower() != database.lower()}
        if kept != rights["permissions"]:
            view.put("cluster", key, {**known, "rights": {**rights, "permissions": kept}})


def _thumbprints(registration: Mapping[str, Any]) -> list[str]:
    return [registration["thumbprint"], *registration["renewals"]]


def _with_renewals(registration: Mapping[str, Any], thumbprints: list[str]) -> dict[str, Any]:
    others = [each for each in dict.fromkeys(thumbprints) if each != registration["thumbprint"]]
    return {**registration, "renewals": others[: limits.CERTIFICATE_RENEWALS_KEPT]}


def _key_of(view: View, thumbprint: str) -> str | None:
    keys = view.keys("cluster", PREFIX)
    return min((key for key in keys if thumbprint in _thumbprints(view.get("cluster", key))), default=None)


def check_clearance(fields: Fields, *registrations: Mapping[str, Any]) -> None:
    """Raise Forbidden if a command concerns a cluster admin's certificate or token, and does not come from one."""
    for each in registrations:
        clearance = each["rights"]["clearance"]
        if clearance in CLUSTER_CLEARANCES and not fields["by_cluster_admin"]:
            raise Forbidden(f"only a cluster admin may give, change or remove the clearance {clearance}")


KEY = "node_certificates"  # of the table `cluster`: {raft id as text: {serving, known, trusts, wanted}}


def publish(view: View, fields: Fields, index: int) -> None:
    """What a node shows, and which certificates of others it knows.

    fields: node; serving, known, trusts. For a certificate that is new to the cluster also followers, the nodes that
    are to take it if they shared the one before, and for_all: they are to take it anyway.
    """
    nodes = view.get(*topology.KEY)
    entries = {
        node: entry
        for node, entry in (view.get("cluster", KEY) or {}).items()
        if nodes is None or not topology.is_removed(nodes, int(node))
    }
    serving = fields["serving"]
    wanted = entries.get(fields["node"], {}).get("wanted", serving)
    if "followers" in fields:
        for node in fields["followers"]:
            entry = entries.get(node, {"serving": None, "known": None, "trusts": [], "wanted": None})
            if fields["for_all"] or entry["wanted"] == wanted:
                entries[node] = {**entry, "wanted": serving}
        wanted = serving
    own = {"serving": serving, "known": fields["known"], "trusts": fields["trusts"], "wanted": wanted}
    view.put("cluster", KEY, {**entries, fields["node"]: own})
