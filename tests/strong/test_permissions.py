"""The permissions of a caller hold when a member forwards its request."""

from contextlib import ExitStack

from tests.access.conftest import Client, audit_lines, patient_door, started  # noqa: F401  (a fixture)
from tests.sharding.databases import put
from tests.strong.clusters import PYTHON_CLIENT, STRONG
from tests.waiting import wait_until


def test_the_leader_serves_a_forwarded_request_as_its_caller(certificates, tmp_path):
    with ExitStack() as stack:
        leader = stack.enter_context(started(certificates, audit_directory=tmp_path))
        follower = stack.enter_context(started(certificates))
        leader.root.call("PUT", f"/admin/cluster/node?url={follower.url}", status=204)
        wait_until(lambda: len(follower.root.call("GET", "/cluster/topology")["Topology"]["Members"]) == 2)
        leader.create("own", Settings=STRONG, Topology={"Members": ["A", "B"]})
        reader, writer = (Client(follower, leader.user(own=access).credential) for access in ("Read", "ReadWrite"))
        save = ("POST", "/databases/own/bulk_docs", {"Commands": [put("things/", {})]})
        wait_until(lambda: writer.call(*save, 201)["Results"][0]["@id"].endswith("-A"))

        reader.refusal(*save)

        deletion = writer.call("DELETE", "/databases/own/queries", {"Query": "from Things"}, **PYTHON_CLIENT)
        state = f"/databases/own/operations/state?id={deletion['OperationId']}"
        reader.refusal("GET", state, **PYTHON_CLIENT)
        wait_until(lambda: writer.call("GET", state, **PYTHON_CLIENT)["Status"] == "Completed")
        wait_until(
            lambda: any("/queries" in str(line) and writer.thumbprint in str(line) for line in audit_lines(tmp_path))
        )
