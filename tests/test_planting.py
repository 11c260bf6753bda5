"""The tables of bugs that `tests/planting.py` describes stay true to the sources."""

import pytest

from tests.cluster import raft_mutants, swim_mutants
from tests.drill import mutants as drill_mutants
from tests.keyvalue import mutants as keyvalue_mutants
from tests.planting import ROOT, Mutant
from tests.robustness.simulation import mutants
from tests.sharding import mutants as coordinator_mutants
from tests.system.keyvalue import mutants as service_mutants

TABLES = {
    "raft": raft_mutants.MUTANTS,
    "swim": swim_mutants.MUTANTS,
    "nodes": mutants.MUTANTS | mutants.GUARDS | mutants.SHARDING | mutants.STRONG | mutants.STRONG_SCENES,
    "keyvalue service": service_mutants.MUTANTS,
    "keyvalue raft": keyvalue_mutants.MUTANTS,
    "drill": drill_mutants.MUTANTS,
    "coordinator": coordinator_mutants.MUTANTS,
}


@pytest.mark.parametrize(
    "mutant",
    [pytest.param(mutant, id=f"{table}: {name}") for table, bugs in TABLES.items() for name, mutant in bugs.items()],
)
def test_each_edit_has_its_place(mutant: Mutant) -> None:
    """What a mutant replaces is in its module once, a Python module is Python still, and its test exists."""
    source = mutant.source()
    if not mutant.is_compiled:
        compile(source, str(mutant.path), "exec")
    if mutant.test:
        file, function = mutant.test.split("::")
        assert f"def {function}(" in (ROOT / file).read_text()


def test_each_bug_of_the_core_is_planted_in_the_shards_or_cannot_occur_there() -> None:
    planted, excluded = keyvalue_mutants.MUTANTS.keys(), keyvalue_mutants.NOT_APPLICABLE.keys()
    assert raft_mutants.MUTANTS.keys() - planted == excluded
    assert all(mutant.test for mutant in keyvalue_mutants.MUTANTS.values())
