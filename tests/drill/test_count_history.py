"""The check of counts accepts what one server could have given, and names everything else."""

import pytest

from pynori.drill.append_history import Outcome, Transaction
from pynori.drill.count_history import Count, wrong_counts

PAIRS = (
    Transaction(1, 0, 1, Outcome.COMMITTED),
    Transaction(2, 2, 3, Outcome.UNKNOWN),
    Transaction(3, 2, 3, Outcome.FAILED),
    Transaction(4, 10, 11, Outcome.COMMITTED),
)


@pytest.mark.parametrize(
    ("counts", "anomalies"),
    [
        ([(0.5, 0.6, 0), (4, 5, 2), (6, 8, 4), (7, 9, 2), (9.5, 10.5, 6)], []),
        ([(4, 5, 3)], ["half a batch"]),
        ([(4, 5, 0)], ["stale count"]),
        ([(4, 5, 4), (6, 7, 2)], ["stale count"]),
        ([(4, 5, 6)], ["excess count"]),
    ],
)
def test_a_count_lies_between_what_was_stored_and_what_may_be(counts, anomalies):
    problems = wrong_counts(PAIRS, [Count("a query", *count) for count in counts])
    assert [problem.partition(":")[0] for problem in problems] == anomalies
