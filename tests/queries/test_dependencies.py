"""What the result of a query depends on besides the documents."""

import pytest

from pynori.queries.dependencies import reads_cluster_state


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("from Users where Name = CmpXchg('boss')", True),
        ("from Users select cmpxchg('boss')", True),
        ("from Users include cmpxchg('boss')", True),
        ("from Users where when($a = 1, Name = cmpxchg('boss'))", True),
        ("from Users u select { boss: cmpxchg(u.Boss) }", True),
        ("declare function f(u) { includes['cmpxchg'](u.Boss); return u } from Users u select f(u)", True),
        ("declare function f(v) { return v } from Users u select f(cmpxchg(u.Boss))", True),
        ("from Users u update { u.Boss = cmpxchg('boss') }", True),
        ("from Users where Name = 'cmpxchg' // cmpxchg('boss')", False),
        ("from Users u select { boss: u.Boss /* was cmpxchg(u.Boss) */ }", False),
    ],
)
def test_only_code_reads_compare_exchange_values(text: str, expected: bool) -> None:
    assert reads_cluster_state(text) == expected
