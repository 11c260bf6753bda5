"""The tables of bugs that are planted in Python modules stay true to the sources."""

import pytest

from tests.cluster import raft_mutants, swim_mutants
from tests.kv_service import mutants as shard_mutants
from tests.planting import Mutant
from tests.simulation import mutants

TABLES = {
    "raft": raft_mutants.MUTANTS,
    "swim": swim_mutants.MUTANTS,
    "nodes": mutants.MUTANTS,
    "shards": shard_mutants.MUTANTS,
}


@pytest.mark.parametrize(
    "mutant",
    [pytest.param(each, id=f"{table}: {name}") for table, found in TABLES.items() for name, each in found.items()],
)
def test_each_edit_has_its_place(mutant: Mutant) -> None:
    """What a mutant replaces is in its module once, and the module with the bug is Python still."""
    compile(mutant.source(), str(mutant.path), "exec")
