"""Translates between the tags of nodes and the names by which people know them.

Every node has a *tag*, such as "B", and may also have a NodeId. Its *name* is its NodeId, or else its tag. The program,
its files and its JSON fields use tags, and so does the code that composes a message. `apply` replaces them with names
where the message leaves the server: in the log, in problems and in errors.

`apply` finds tags by their context. A message must therefore say "node B", "nodes A, B" or "A and B reach it", and put
text from users in quotes. Messages about documents, keys, queries, indexes and scripts can repeat such text in any
form, so they are left alone.

A NodeId that can be mistaken for the tag of another node is not used as a name. So a name never looks like the tag of
another node, and it is safe to pass a message through `apply` twice.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from dataclasses import replace

from pynori.runtime.reporting.problems import Problem

BY_TAG = "tag:"  # a prefix which says that a tag follows
BY_ID = "id:"  # a prefix which says that a NodeId follows

# Names replace tags in log lines from LOG_SOURCES, in the errors of routes that begin with ROUTE_PREFIXES, and in all
# problems whose kind does not begin with one of PROBLEMS_WITH_USERS_TEXT.
LOG_SOURCES = frozenset(
    ("backup", "cluster", "databases", "gossip", "raft", "replication", "serve", "shards", "snapshots", "supervisor")
)
ROUTE_PREFIXES = ("/admin/", "/cluster/topology", "/cluster/node")
PROBLEMS_WITH_USERS_TEXT = ("cdc", "conflicts", "etl", "huge-", "index", "merge", "slow-queries", "subscription")

_TAG = r"[A-Z]+(?![\w-]|[.:/]\w)"
_QUOTED = r"""(?<!\w)b?(?:'[^']*'|"[^"]*")"""
_BEFORE_TAGS = r"(?<![\w-])(?:[Nn]odes?|link(?:ed)? to|cluster undrain|database (?:add|remove)-node \S+) "
_TAGS = rf"{_TAG}(?:(?:, | and ){_TAG}){{0,63}}"  # the bound keeps a search linear
_WITNESSES = rf"(?<![\w-]){_TAGS}(?=(?:, this node)? (?:reaches|reach|cannot reach|could not reach) it)"
_MENTION = re.compile(rf"{_QUOTED}|(?P<before>{_BEFORE_TAGS})(?P<tags>{_TAGS})|(?P<witnesses>{_WITNESSES})")


class NodeNames:
    """The names of a cluster's nodes at one time. It is immutable, so any thread may use it."""

    def __init__(self, node_ids: Mapping[str, str]) -> None:
        """`node_ids` has the NodeId of every node by its tag, with an empty string for a node without one."""
        self.node_ids = dict(node_ids)
        self._tags = {node_id: tag for tag, node_id in node_ids.items() if node_id}
        # The NodeIds that look like the tag of another node, with the tags of their own nodes.
        self.ambiguous = {
            node_id: tag
            for node_id, tag in self._tags.items()
            if node_id.upper() in node_ids and node_id.upper() != tag
        }
        self._names = {tag: node_id for node_id, tag in self._tags.items() if node_id not in self.ambiguous}

    def name_of(self, tag: str) -> str:
        """Return the name of the node with this tag."""
        return self._names.get(tag, tag)

    def tag_of(self, word: str) -> str:
        """Return the tag of the node that a tag or a NodeId stands for, with or without its prefix.

        An ambiguous or unknown word is returned as it is, so that the caller takes it for a tag or refuses it.
        """
        if word.startswith(BY_TAG) and word != BY_TAG:
            return word.removeprefix(BY_TAG)
        if word.startswith(BY_ID):
            return self._tags.get(word.removeprefix(BY_ID), word)
        return word if word in self.ambiguous else self._tags.get(word, word)

    def apply(self, message: str) -> str:
        """Return a message with names in place of the tags of the nodes that it mentions."""
        return _MENTION.sub(self._rename, message) if self._names else message

    def apply_to_problem(self, problem: Problem) -> Problem:
        if problem.kind.startswith(PROBLEMS_WITH_USERS_TEXT):
            return problem
        return replace(problem, text=self.apply(problem.text), advice=self.apply(problem.advice))

    def _rename(self, mention: re.Match[str]) -> str:
        tags = mention["tags"] or mention["witnesses"]
        if tags is None:
            return mention[0]
        before = mention["before"] or ""
        spell = shlex.quote if before.startswith(("cluster", "database")) else str  # those are commands
        return before + re.sub(_TAG, lambda tag: spell(self.name_of(tag[0])), tags)


NO_NAMES = NodeNames({})
