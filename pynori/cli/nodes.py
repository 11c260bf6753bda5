"""How subcommands take and show nodes: by name, which is the NodeId or else the tag.

A subcommand asks its server for the names once, when it first needs one. Without a response, nodes keep their tags.
See `runtime/reporting/node_names.py`.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

import click

from pynori import limits
from pynori.cli import exit_codes
from pynori.cli.server import server_at, server_url
from pynori.cli.terminal import end
from pynori.client.http import RequestFailed, ServerNotReachable
from pynori.runtime.reporting.node_names import BY_ID, BY_TAG, NO_NAMES, NodeNames

_NAMES = "pynori.node_names"  # their key in click's context


class _NodeType(click.types.StringParamType):
    """A node, given by its NodeId or its tag. A word that could mean two nodes ends the program."""

    def __init__(self, gives_tag: bool) -> None:
        self._gives_tag = gives_tag

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> str:
        names = _names()
        if value in names.ambiguous:
            tag = value.upper()
            end(
                exit_codes.FAILED,
                f"'{value}' could mean two nodes. Write {BY_TAG}{tag} for the node with that tag, "
                f"or {BY_ID}{value} for the node with that NodeId, whose tag is {names.ambiguous[value]}.",
            )
        return names.tag_of(value) if self._gives_tag else value


NODE_AS_TAG = _NodeType(gives_tag=True)
NODE_AS_GIVEN = _NodeType(gives_tag=False)  # for the routes of shards, which take an ambiguous word for a NodeId


def name_of(tag: str) -> str:
    """Return the name of the node with this tag."""
    return _names().name_of(tag)


def names_of(tags: Iterable[str]) -> str:
    """Return the names of some nodes, separated by commas."""
    return ", ".join(map(name_of, tags))


def with_names(message: str) -> str:
    """Return a message with names in place of the tags of the nodes that it mentions."""
    return _names().apply(message)


def forget_names() -> None:
    """Ask the server again when the next name is needed, because the subcommand has changed the nodes."""
    click.get_current_context().meta.pop(_NAMES, None)


def _names() -> NodeNames:
    url = server_url()
    if url is None:
        return NO_NAMES
    meta = click.get_current_context().meta
    if _NAMES not in meta:
        meta[_NAMES] = NO_NAMES
        with server_at(url, limits.NODE_QUESTION_MS) as client, suppress(RequestFailed, ServerNotReachable):
            meta[_NAMES] = NodeNames(client.get_json("/cluster/topology?names=true").get("NodeIds", {}))
    names: NodeNames = meta[_NAMES]
    return names
