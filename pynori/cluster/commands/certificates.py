"""Commands about the certificates of clients and nodes. Each is a value of the table `cluster`, see TABLES.md.

A client's certificate is *registered* under its *identity*, a hash of its public key and its issuer's name. A renewed
certificate has the same identity and a new thumbprint. Only a cluster admin may change the certificates of cluster
admins. The commands check that themselves, so a proposer whose state is out of date cannot overlook one.

Nodes publish only the fingerprints of their own certificates, so no key enters the log. PROTOCOL.md has the steps by
which they renew them.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from pynori import limits
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model import topology
from pynori.errors import Forbidden, InvalidArgument, LimitExceeded
from pynori.letters import to_lower

PREFIX = "certificate/"  # of a key; the identity follows
CLUSTER_CLEARANCES = ("ClusterAdmin", "ClusterNode")


def put(view: View, fields: Fields, index: int) -> None:
    """Register a certificate, replacing any with the same identity. fields: registration, by_cluster_admin."""
    registration = fields["registration"]
    key = PREFIX + registration["identity"]
    earlier = view.get("cluster", key)
    if earlier is None and len(view.keys("cluster", PREFIX)) >= limits.CERTIFICATES_MAX:
        raise LimitExceeded(f"a cluster can have at most {limits.CERTIFICATES_MAX} certificates (CERTIFICATES_MAX)")
    check_clearance(fields, earlier or registration, registration)
    view.put("cluster", key, _with_renewals(registration, _thumbprints(earlier) if earlier else []))


def renewed(view: View, fields: Fields, index: int) -> None:
    """Record the thumbprint of a renewed certificate that a client has presented. fields: identity, thumbprint."""
    key = PREFIX + fields["identity"]
    if registration := view.get("cluster", key):
        view.put("cluster", key, _with_renewals(registration, [fields["thumbprint"], *registration["renewals"]]))


def edit(view: View, fields: Fields, index: int) -> None:
    """Change the rights of a registered certificate. fields: thumbprint, rights, by_cluster_admin."""
    key = _key_of(view, fields["thumbprint"])
    if key is None:
        raise InvalidArgument(f"the cluster has no certificate with the thumbprint '{fields['thumbprint']}'")
    earlier = view.get("cluster", key)
    edited = {**earlier, "rights": dict(fields["rights"])}
    check_clearance(fields, earlier, edited)
    view.put("cluster", key, edited)


def delete(view: View, fields: Fields, index: int) -> None:
    """Remove a registered certificate, if it exists. fields: thumbprint, by_cluster_admin."""
    key = _key_of(view, fields["thumbprint"])
    if key is not None:
        check_clearance(fields, view.get("cluster", key))
        view.delete("cluster", key)


def forget_database(view: View, database: str, prefix: str) -> None:
    """Remove a deleted database from the permissions of the certificates or tokens under a key prefix.

    Otherwise those permissions would apply to the next database of the same name.
    """
    for key in view.keys("cluster", prefix):
        credential = view.get("cluster", key)
        rights = credential["rights"]
        remaining = {
            name: access for name, access in rights["permissions"].items() if to_lower(name) != to_lower(database)
        }
        if remaining != rights["permissions"]:
            view.put("cluster", key, {**credential, "rights": {**rights, "permissions": remaining}})


def _thumbprints(registration: Mapping[str, Any]) -> list[str]:
    return [registration["thumbprint"], *registration["renewals"]]


def _with_renewals(registration: Mapping[str, Any], thumbprints: list[str]) -> dict[str, Any]:
    """Return a registration whose `renewals` are the first few of `thumbprints`, except its own."""
    others = [thumbprint for thumbprint in dict.fromkeys(thumbprints) if thumbprint != registration["thumbprint"]]
    return {**registration, "renewals": others[: limits.CERTIFICATE_RENEWALS_KEPT]}


def _key_of(view: View, thumbprint: str) -> str | None:
    """Return the key of the registration that has a thumbprint, also as a renewal, or None."""
    keys = view.keys("cluster", PREFIX)
    return min((key for key in keys if thumbprint in _thumbprints(view.get("cluster", key))), default=None)


def check_clearance(fields: Fields, *registrations: Mapping[str, Any]) -> None:
    """Raise Forbidden if a command concerns a cluster admin's certificate or token, and does not come from one."""
    for registration in registrations:
        clearance = registration["rights"]["clearance"]
        if clearance in CLUSTER_CLEARANCES and not fields["by_cluster_admin"]:
            raise Forbidden(f"only a cluster admin may give, change or remove the clearance {clearance}")


KEY = "node_certificates"  # of the table `cluster`: {raft id as text: {serving, known, trusts, wanted}}


def publish(view: View, fields: Fields, index: int) -> None:
    """Record the fingerprints of a node's own certificates, and of those that it trusts.

    fields: node; serving, the certificate that it shows to clients; known, the one that it shows to nodes; trusts.

    A certificate that is new to the cluster comes with two more fields. `followers` are the nodes that should adopt it
    if they shared the previous one, and with `for_all` they adopt it in any case. Their `wanted` is set to it.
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
    own_entry = {"serving": serving, "known": fields["known"], "trusts": fields["trusts"], "wanted": wanted}
    view.put("cluster", KEY, {**entries, fields["node"]: own_entry})
