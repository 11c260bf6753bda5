"""Three members and two watchers. Watchers add room for databases, and their loss does not cost the quorum."""

from __future__ import annotations

from local import has_document, nodes, run, wait_until

import pynori

with nodes("a", "b", "c", "d", "e") as cluster:
    members = cluster[:3]
    watchers = cluster[3:]
    first = members[0]
    for node in cluster:
        node.start()
    for node in cluster:
        node.wait()
    for node in members[1:]:
        run("cluster", "add", node.url, "--url", first.url)
    for node in watchers:
        run("cluster", "add", node.url, "--watcher", "--url", first.url)
    run("database", "create", "Shop", "--node=A", "--node=B", "--node=C", "--url", first.url)
    everywhere = [f"--node={tag}" for tag in "ABCDE"]
    run("database", "create", "Catalog", *everywhere, "--consistency=eventual", "--url", first.url)

    with pynori.open(f"{first.url}/Shop") as shop, pynori.open(f"{first.url}/Catalog") as catalog:
        shop.put("orders/1", {"total": 10})
        catalog.put("products/1", {"name": "Tea"})
        wait_until(
            "all nodes serve the catalog", lambda: all(has_document(node, "Catalog", "products/1") for node in cluster)
        )

        print("Both watchers and one member are lost. Five members would have no majority now.")
        lost = cluster[2:]
        for node in lost:
            node.kill()
        wait_until("the order is still there", lambda: shop.get("orders/1") == {"total": 10})
        shop.put("orders/2", {"total": 20})
        catalog.put("products/2", {"name": "Coffee"})
        run("database", "create", "Reports", "--node=A", "--node=B", "--url", first.url)

    for node in lost:
        node.start()
    wait_until("the member has the new order", lambda: has_document(members[2], "Shop", "orders/2"))
    wait_until("all have the new product", lambda: all(has_document(node, "Catalog", "products/2") for node in cluster))
