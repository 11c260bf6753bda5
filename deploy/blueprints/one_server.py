"""One server with scheduled backups. Its disk is lost, and a new server takes its place."""

from __future__ import annotations

import shutil

from local import nodes, run, wait_until

import pynori

with nodes("server") as (server,):
    shop, backups = f"{server.url}/Shop", server.folder.parent / "backups"
    server.start()
    server.wait()
    run("database", "create", "Shop", "--url", server.url)
    run("backup", "schedule", shop, backups, "--incremental", "*/5 * * * *", "--keep-for", "14d")
    with pynori.open(shop) as db:
        db.collection("Orders").put({"total": 10}, id="orders/1")
    run("backup", "now", shop)

    print("The server loses its disk.")
    server.kill()
    shutil.rmtree(server.folder)
    server.start()
    server.wait()
    run("restore", backups, shop, "--start-tasks")
    with pynori.open(shop) as db:
        wait_until("the order is back", lambda: db.collection("Orders").get("orders/1") == {"total": 10})
    run("backup", "now", shop)
