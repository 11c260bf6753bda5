"""The certificates of the nodes, by their fingerprints. No key enters the log. PROTOCOL.md has the steps."""

from __future__ import annotations

from pynori.cluster import topology
from pynori.cluster.commands.view import Fields, View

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
