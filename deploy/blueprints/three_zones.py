"""Three nodes in three zones. A zone is lost, documents and keys stay writable, and the zone catches up."""

from __future__ import annotations

import urllib.request

from local import Node, free_address, has_document, nodes, run, wait_until

import pynori
import pynori.kv

with nodes("zone-a", "zone-b", "zone-c") as cluster:
    seeds, grpc = ",".join(each.address for each in cluster), {each: free_address() for each in cluster}

    def start(node: Node) -> None:
        name = node.folder.name
        node.start(f"--node-id={name}", f"--zone={name}", f"--seed-nodes={seeds}", f"--rpc-addr={grpc[node]}")

    for node in cluster:
        start(node)
    for node in cluster:
        node.wait()
    first = cluster[0]
    run("database", "create", "Shop", "--url", first.url)
    with pynori.open(f"{first.url}/Shop") as db, pynori.kv.connect(list(grpc.values()), timeout=60) as keys:
        orders = db.collection("Orders")
        orders.put({"total": 10}, id="orders/1")
        keys.put("balance", "10")

        print("The first zone is lost.")
        first.kill()
        wait_until(
            "the other zones have the order",
            lambda: all(has_document(node, "Shop", "orders/1") for node in cluster[1:]),
        )
        orders.put({"total": 20}, id="orders/2")
        wait_until("the key is still there", lambda: (found := keys.get("balance")) and found.value == b"10")
        keys.put("balance", "30")

        start(first)
        wait_until("the first zone has caught up", lambda: has_document(first, "Shop", "orders/2"))
    wait_until("it serves the new value", lambda: urllib.request.urlopen(f"{first.url}/kv/balance").read() == b"30")
