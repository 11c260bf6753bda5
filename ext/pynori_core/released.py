"""The names under which the engine's modules were first released: `import pynori_core.items` and the like.

Each was a module of its own; now it is a part of the room that stands beside it here. Importing the old name gives the
room's module; where a function has got another name since, a module that has it under both. For Cython the `.pxd` files
in this folder do the same for what docs/embedding.md offers.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any, cast

ROOMS = {
    "base": "arena checksum codec completion errors forks handles output",
    "text": "analyze edits",
    "spatial": "covers places",
    "encoding": "blittable builder framing json json_scan schema",
    "http": "http_wire",
    "storage": "checkpoint disk env fault_disk freespace journal pager record recovery scratch sim_disk spill txn",
    "trees": "btree catalog cursor slotted table views",
    "documents": "change_vector command conflict_reads conflicts departures document_snapshot hints identifier includes"
    " item_frames items listing reads tables timestamp",
    "writer": "ahead cleaner document_writer merger row_writes versions writes",
    "expressions": "expr expr_dates expr_eval expr_functions expr_run expr_values",
    "index": "index_batch index_bounds index_columns index_entry index_feed index_field index_flush index_listing"
    " index_order index_page index_program index_rank index_results index_search index_snapshot index_store index_terms"
    " index_trees index_values index_writer matches posting text_analyzer",
    "reduce": "reduce_program reduce_store reduce_sums",
    "tools": "check check_documents check_index check_trees compact dump salvage salvage_pages scrub space",
}
ROOM_OF = {old: room for room, names in ROOMS.items() for old in names.split()}
# Old module: its functions that are called otherwise in the room.
RENAMED = {
    "change_vector": {
        "canonical": "canonical_vector",
        "compare": "compare_vectors",
        "merge": "merge_vectors",
        "parse": "parse_vector",
    },
    "dump": {name: f"dump_{name}" for name in ("document", "header", "journal", "page", "tree")},
}


class ReleasedNames:
    """Finds the modules of ROOMS under their old names. It has no base, for `importlib.abc` is slow to import."""

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        package, _, name = fullname.rpartition(".")
        return ModuleSpec(fullname, cast("Any", self)) if package == "pynori_core" and name in ROOM_OF else None

    def create_module(self, spec: ModuleSpec) -> None:
        """The import system makes it."""

    def exec_module(self, module: ModuleType) -> None:
        name = module.__name__.rpartition(".")[2]
        room = import_module(f"pynori_core.{ROOM_OF[name]}")
        if name in RENAMED:
            module.__dict__.update({key: value for key, value in vars(room).items() if not key.startswith("__")})
            module.__dict__.update({old: getattr(room, new) for old, new in RENAMED[name].items()})
        else:
            sys.modules[module.__name__] = room


def keep_released_names() -> None:
    """From now on the old names can be imported. After all other finders: a module that is there comes first."""
    sys.meta_path.append(ReleasedNames())
