"""The shards keep the division of work that pynori/keyvalue/DESIGN.md describes."""

import ast
import re

from pynori.keyvalue.callbacks import Callbacks
from pynori.keyvalue.control import Control
from tests.planting import ROOT

PACKAGE, EXTENSION = ROOT / "pynori/keyvalue", ROOT / "ext/pynori_core/keyvalue"
ROLE = {"term", "vote", "is_leader", "is_silent", "is_halted", "followers", "quorum", "lead_start", "durable"}
LOG = {"before", "before_term", "last", "last_term", "term_start", "commit", "applied", "tail", "log_bytes"}
PROTECTED = ROLE | LOG | {"leader", "sender", "transferee", "membership", "is_member"}
NOT_GROUPS = {"self", "raft", "raft.log", "record"}  # have fields of the same names


def test_only_roles_and_replicas_change_the_raft_state_of_a_group() -> None:
    writers = {
        path.name
        for path in PACKAGE.glob("*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)
        if node.attr in PROTECTED and ast.unparse(node.value) not in NOT_GROUPS
    }
    assert writers == {"roles.py", "replicas.py"}


def test_the_protocol_has_exactly_the_callbacks_of_the_engine() -> None:
    called = {
        name for path in EXTENSION.glob("*.pyx") for name in re.findall(r"self\.control\.(\w+)", path.read_text())
    }
    assert called == {name for name in vars(Callbacks) if not name.startswith("_")}
    assert all(getattr(Callbacks, name).__doc__ and name in vars(Control) for name in called)


def test_the_design_page_names_functions_that_exist() -> None:
    sources = "".join(path.read_text() for path in (*PACKAGE.glob("*.py"), *EXTENSION.glob("*.pyx")))
    named = re.findall(r"`[A-Z][a-z]\w+\.([a-z_]+)`", (PACKAGE / "DESIGN.md").read_text())
    assert named and not [name for name in named if name != "md" and not re.search(rf"def [\w* ]*\b{name}\(", sources)]
