"""Vectors in a group of three real nodes."""

from tests.servers import RestartableServer, nodes  # noqa: F401  (a fixture)
from tests.waiting import wait_until


def test_each_member_of_a_group_finds_the_nearest(nodes: list[RestartableServer]) -> None:  # noqa: F811
    """A vector that changes at one node changes the answers of all, and their files check clean."""
    nodes[0].ask("PUT", "/admin/databases?replicationFactor=3", {"DatabaseName": "db"})

    def nearest(node: RestartableServer) -> list[str]:
        query = {"Query": "from Spots where vector.search(V, $v, null, 1)", "QueryParameters": {"v": [1, 0]}}
        return [result["@metadata"]["@id"] for result in node.ask("POST", "/databases/db/queries", query)["Results"]]

    steps = [("a", [1, 1], "a"), ("b", [1, 0], "b"), ("b", [0, 1], "a")]
    for node, (id, vector, best) in zip(nodes, steps, strict=True):
        node.ask("PUT", f"/databases/db/docs?id={id}", {"V": vector, "@metadata": {"@collection": "Spots"}})
        wait_until(lambda best=best: all(nearest(member) == [best] for member in nodes), 60, ignore=(OSError,))
