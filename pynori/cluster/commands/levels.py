"""Records in the state the highest level of the log's entries, so that no node of an earlier level is added."""

from __future__ import annotations

from typing import Final

from pynori.cluster.commands.view import View
from pynori.errors import OperationFailed

LEVEL: Final = 4  # of version 0.3.0, the first that records its level
LEVEL_5: Final = 5  # of version 0.4.0
SCHEMAS_LEVEL: Final = 4  # of the nodes that enforce schemas
KEY: Final = "level"  # in the table `cluster`


def check_newcomer(used_level: int, level: int, url: str) -> None:
    """Raise OperationFailed if the node at `url`, which has `level`, could not apply the cluster's log."""
    if level < used_level:
        raise OperationFailed(f"the node at {url} runs an older version than this cluster. Upgrade it first.")


def note_level(view: View, level: int = LEVEL) -> None:
    """Note that the entry which is being applied needs a level."""
    if (view.get("cluster", KEY) or 0) < level:
        view.put("cluster", KEY, level)
