"""Commands about API tokens. Each token is a value of the table `cluster`, see TABLES.md.

Only the hash of a token enters the log. The commands themselves protect the tokens of cluster admins.
"""

from __future__ import annotations

from pynori import limits
from pynori.cluster.commands.certificates import check_clearance
from pynori.cluster.commands.view import Fields, View
from pynori.errors import AlreadyExists, LimitExceeded
from pynori.letters import to_lower

PREFIX = "token/"  # of a key; the token's id follows
USED_KEY = "tokens_used"  # true from the first token on


def create(view: View, fields: Fields, index: int) -> None:
    """Store a new token. fields: token, by_cluster_admin."""
    token = fields["token"]
    check_clearance(fields, token)
    keys = view.keys("cluster", PREFIX)
    if len(keys) >= limits.TOKENS_MAX:
        raise LimitExceeded(f"a cluster can have at most {limits.TOKENS_MAX} tokens (TOKENS_MAX)")
    name = token["rights"]["name"]
    names = {to_lower(view.get("cluster", key)["rights"]["name"]) for key in keys}
    if to_lower(name) in names or PREFIX + token["id"] in keys:
        raise AlreadyExists(f"a token named '{name}' exists already. Revoke it, or choose another name.")
    view.put("cluster", USED_KEY, True)
    view.put("cluster", PREFIX + token["id"], token)


def revoke(view: View, fields: Fields, index: int) -> None:
    """Delete a token, if it exists. fields: id, by_cluster_admin."""
    key = PREFIX + fields["id"]
    token = view.get("cluster", key)
    if token is not None:
        check_clearance(fields, token)
        view.delete("cluster", key)
