"""A node is found by its NodeId or its tag, and messages call it by one name."""

import logging

import pytest

from pynori.runtime.reporting import log
from pynori.runtime.reporting.node_names import NodeNames
from pynori.runtime.reporting.problems import Problem

NAMES = NodeNames({"A": "n1", "B": "B-east", "C": ""})
SWAPPED = NodeNames({"A": "B", "B": "a", "C": "C", "D": "n4"})


@pytest.mark.parametrize(
    ("message", "expected"),
    [
        ("node A does not respond", "node n1 does not respond"),
        ("Node A, B, C has old files. Start node B.", "Node n1, B-east, C has old files. Start node B-east."),
        ("this node's copy on node A: it's old", "this node's copy on node n1: it's old"),
        ("Run: pynori database add-node A B", "Run: pynori database add-node A B-east"),
        ("A and B cannot reach it either", "n1 and B-east cannot reach it either"),
        ("A, this node could not reach it", "n1, this node could not reach it"),
        ("no link to A: closed by the other side", "no link to n1: closed by the other side"),
        ("run: pynori cluster undrain A", "run: pynori cluster undrain n1"),
        ("there is no task 'node A' on node A", "there is no task 'node A' on node n1"),
        ("b'node A' or \"node A\" on node A", "b'node A' or \"node A\" on node n1"),
        ("node Alpha, node A1, node AB and change vector A:7", "node Alpha, node A1, node AB and change vector A:7"),
    ],
)
def test_a_message_gets_the_names_however_often_it_is_passed_on(message: str, expected: str) -> None:
    assert NAMES.apply(message) == expected
    assert NAMES.apply(expected) == expected
    assert NodeNames({"A": "", "B": ""}).apply(message) == message


def test_a_node_is_found_by_either_word() -> None:
    words = ("n1", "A", "id:n1", "tag:A", "C", "n9", "id:A", "tag:", "")
    assert [NAMES.tag_of(word) for word in words] == ["A", "A", "A", "A", "C", "n9", "id:A", "tag:", ""]


def test_a_node_id_that_looks_like_another_tag_is_not_a_name() -> None:
    assert SWAPPED.ambiguous == {"B": "A", "a": "B"}
    assert SWAPPED.apply("nodes A, B, C, D") == "nodes A, B, C, n4"
    assert [SWAPPED.tag_of(word) for word in ("B", "a", "tag:B", "id:B", "id:a")] == ["B", "a", "B", "A", "B"]


def test_log_lines_get_the_names(caplog: pytest.LogCaptureFixture) -> None:
    log.name_nodes(NAMES.apply)
    try:
        with caplog.at_level(logging.WARNING, "pynori"):
            log.warn("gossip", "node A has failed")
            log.warn("indexes", "the script has thrown: node A")
    finally:
        log.name_nodes(str)
    assert caplog.messages == ["node n1 has failed", "the script has thrown: node A"]


def test_problems_that_may_repeat_the_text_of_users_are_left_alone() -> None:
    problems = [Problem(key, "node A") for key in ("node/A", "index/Orders", "etl-target/1")]
    assert [NAMES.apply_to_problem(problem).text for problem in problems] == ["node n1", "node A", "node A"]
