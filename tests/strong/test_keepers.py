"""Which instances can take the place of a strong one that is being removed."""

import pytest

from pynori.cluster.model import database_topology
from pynori.cluster.model.hand_over import CopyReport, Delete, Survey, Terms, Wait, next_step

VECTOR = "S:4-7"


def step_for(keeper, removed=(), force=False, is_disabled=False):
    group = database_topology.new(["A", "B"], ("g", "t"), False)
    group = database_topology.stamped(database_topology.leave(group, "B", keeps_files=False, shrinks=True), 9)
    usual = {"stamp": 9, "vector": VECTOR, "is_sealed": True}
    reports = {"A": CopyReport(**usual | keeper), "B": CopyReport(**usual | dict(removed))}
    return next_step(Survey("db", group, is_disabled, reports, True), "B", Terms(force=force), VECTOR, is_late=True)


@pytest.mark.parametrize("doubt", [{"is_unverified": True}, {"stamp": 8}])
def test_no_files_are_erased_in_favour_of_unconfirmed_ones(doubt):
    assert step_for({}) == Delete("A", VECTOR)
    assert isinstance(step_for(doubt), Wait)
    assert step_for(doubt, force=True).covered == ""


def test_files_that_may_be_of_another_history_are_put_aside():
    assert step_for({}, {"is_recovering": True}) == Delete("A", "")
    assert step_for({}, is_disabled=True) == Delete("A", "")
