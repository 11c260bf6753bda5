"""Decides a pending commit of a strong database, which holds if some compare-exchange values can be changed.

Any member may ask, any number of times. A sequence has one pending commit at a time, and their ids rise. So the state
keeps the last decision of each Raft group. But the others may have gone on when a slow author asks, who needs the
decision for its client. An author has one commit under way at a time, so the state also keeps the last one of each.
"""

from __future__ import annotations

from typing import Any, Final

from pynori.cluster.commands import requests, transactions
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model import strong
from pynori.errors import ClusterTransactionConcurrency

DECISION: Final = f"{strong.PREFIX}decision/"
# A decision stays in the memory of every node, so it does not keep all violations of a large batch.
_VIOLATIONS_MAX: Final = 100
_MESSAGE_LENGTH_MAX: Final = 10_000


def decide(view: View, fields: Fields, index: int) -> dict[str, Any] | None:
    """Change the values of a pending commit once, and return the decision. Return None if the commit is an old one.

    fields: group, epoch, pending; changes, as for `transact`; request, the client's id of the batch or "";
    author, the tag of the node that has offered the commit.
    """
    group = view.get("cluster", strong.group_key(fields["group"]))
    if group is None or not group["database"] or group["epoch"] != fields["epoch"]:
        return None
    key = f"{DECISION}{fields['group']}"
    author_key = f"{key}/{fields['author']}"
    of_author: dict[str, Any] | None = view.get("cluster", author_key)
    if of_author is not None and of_author["epoch"] == fields["epoch"] and of_author["pending"] == fields["pending"]:
        return of_author
    last: dict[str, Any] | None = view.get("cluster", key)
    if last is not None and last["epoch"] == fields["epoch"] and last["pending"] >= fields["pending"]:
        return None
    decision = {"epoch": fields["epoch"], "pending": fields["pending"], "index": index, "message": "", "violations": []}
    decision |= change_values(view, group["database"], fields, index)
    view.put("cluster", key, decision)
    view.put("cluster", author_key, decision)
    return decision


def change_values(view: View, database: str, fields: Fields, index: int) -> dict[str, Any]:
    """Make the `changes` and remember their `request`, or return the fields of a decision that say why they fail."""
    transaction = {"database": database, "changes": fields["changes"], "documents": [], "guarded": False}
    try:
        transactions.transact(view, transaction, index)
    except ClusterTransactionConcurrency as error:
        return {"message": error.message[:_MESSAGE_LENGTH_MAX], "violations": error.violations[:_VIOLATIONS_MAX]}
    if fields["request"] and requests.recall(view, fields["request"]) is None:
        requests.remember(view, fields["request"], index, None)
    return {}
