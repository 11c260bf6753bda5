"""An import removes no rule of the target that the dump does not replace."""

import pytest

from pynori.dumps.merging import merge_configuration

SCHEMAS = "ValidatorsPerCollection"
COLON = {"IdentityPartsSeparator": ":"}


@pytest.mark.parametrize(
    ("field", "member"),
    [("Revisions", "Collections"), ("TimeSeries", "NamedValues"), ("ConflictSolverConfig", "ResolveByCollection")],
)
def test_rules_are_replaced_by_collection(field, member):
    stored = {member: {"Users": {"n": 1}, "Orders": {"n": 2}}}
    merged = merge_configuration(field, stored, {member: {"users": {"n": 3}}})
    assert merged == {member: {"users": {"n": 3}, "Orders": {"n": 2}}}


def test_a_default_rule_stays_unless_the_dump_has_one():
    stored = {"Default": {"n": 1}}
    assert merge_configuration("Revisions", stored, {"Default": None}) == stored
    assert merge_configuration("Revisions", stored, {"Default": {"n": 2}}) == {"Default": {"n": 2}}


def test_disabled_schemas_of_one_side_leave_those_of_the_other_in_force():
    enabled = {"Disabled": False, SCHEMAS: {"Users": {"Disabled": False}}}
    disabled = {"Disabled": True, SCHEMAS: {"Orders": {"Disabled": False}}}
    expected = {"Disabled": False, SCHEMAS: {"Users": {"Disabled": False}, "Orders": {"Disabled": True}}}
    assert merge_configuration("SchemaValidation", enabled, disabled) == expected
    assert merge_configuration("SchemaValidation", disabled, enabled) == expected


@pytest.mark.parametrize(
    ("stored", "imported", "expected"),
    [
        (COLON, {"MaxNumberOfRequestsPerSession": 5}, {"MaxNumberOfRequestsPerSession": 5, **COLON}),
        (COLON, {"IdentityPartsSeparator": "-"}, COLON),
        (COLON, {"Disabled": True}, COLON),
        ({"Disabled": True, "IdentityPartsSeparator": "-"}, COLON, COLON),
        (None, COLON, COLON),
    ],
)
def test_the_target_keeps_its_separator(stored, imported, expected):
    assert merge_configuration("Client", stored, imported) == expected
