"""The response to a write with an idempotency key is repeated only to its own caller, and never with a secret."""

import pytest

from tests.access.conftest import TOKENS, Node

NEW_DOCUMENT = "/databases/own/docs?id=notes/"


@pytest.mark.parametrize("make_caller", [Node.user, Node.bearer])
def test_callers_do_not_share_a_key(node: Node, make_caller) -> None:
    def write(client, status=201):
        return client.call("PUT", NEW_DOCUMENT, {}, status, pynori_idempotency_key="same")

    one = make_caller(node, own="ReadWrite")
    other = make_caller(node, own="ReadWrite")
    first = write(one)
    assert write(one) == first
    assert write(other)["Id"] != first["Id"]
    write(make_caller(node, own="Read"), 403)


def test_a_caller_that_has_lost_its_permission_gets_no_repetition(node: Node) -> None:
    writer = node.user(own="ReadWrite")
    writer.call("PUT", NEW_DOCUMENT, {}, 201, pynori_idempotency_key="same")
    node.edit(writer, own="Read")
    writer.call("PUT", NEW_DOCUMENT, {}, 403, pynori_idempotency_key="same")


def test_a_new_token_is_not_shown_again(node: Node) -> None:
    rights = {"Name": "repeated", "SecurityClearance": "ValidUser"}
    created = node.root.call("POST", TOKENS, rights, 201, pynori_idempotency_key="same")
    repeated = node.root.call("POST", TOKENS, rights, 500, pynori_idempotency_key="same")
    assert "was carried out" in repeated["Message"]
    assert created["Token"] not in str(repeated)
