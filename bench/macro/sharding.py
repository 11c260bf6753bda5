"""What sharding costs, by the CPU time of all server processes, as ratios of one run.

    python bench/macro/sharding.py [--ravendb COMMAND] [--seconds 2] [--rounds 3] [PART ...]

`busiest` compares the busiest of 3 nodes, which have a shard each, with a fourth server that has all documents.
`cluster` compares 4 shards on 3 nodes with an unsharded database on one of them, for requests of `pynori.open` and for
forwarded ones. `shares` compares each node's part of the work of writes and indexing with its part of the documents.
`groups` has the latency of the top three of 100,000 groups after a write, on 3 shards and without shards.
`node` has 3 shards on one node, beside RavenDB with the same. COMMAND starts RavenDB, and takes --ServerUrl and
--DataDir. Rounds alternate between the databases, and the median is printed.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import operator
import random
import shlex
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from harness import PYNORI, fetch, free_port, processor_seconds, running, wait_for
from pynori_core.documents import id_bucket
from replay import Replay, http_request

import pynori

DOCUMENT_COUNT = 20_000
BATCHED_DOCUMENT_COUNT = 200_000
BATCH_SIZE = 1_000
BULK_SIZE = 20_000
CUSTOMER_COUNT = 2_000
CONNECTIONS = 16
GROUP_COUNT = 100_000
TOP_GROUPS = "from Baskets group by p[] order by count() as long desc select key(), count() limit 3"
IDS = [f"orders/{number}" for number in range(DOCUMENT_COUNT)]
INDEX = {"Name": "Orders", "Maps": ["from o in docs.Orders select new { o.Company, o.Total, o.Note }"]}
Servers = dict[str, int]  # the id of each process, by its URL


def order(number: int) -> dict[str, Any]:
    generator = random.Random(number)
    return {
        "Company": f"companies/{generator.randrange(100)}",
        "Total": generator.randrange(100_000),
        "Note": generator.randbytes(150).hex(),
        "@metadata": {"@collection": "Orders"},
    }


def save_of(ids: Sequence[str], first_number: int) -> dict[str, Any]:
    puts = ({"Type": "PUT", "Id": id, "Document": order(number)} for number, id in enumerate(ids, first_number))
    return {"Commands": list(puts)}


@contextlib.contextmanager
def started(command: list[str], folder: Path, count: int = 1) -> Iterator[Servers]:
    """Run some servers, joined to a cluster."""
    with contextlib.ExitStack() as stack:
        servers = {}
        for number in range(count):
            url = f"http://127.0.0.1:{free_port()}"
            options = [f"--ServerUrl={url}", f"--DataDir={folder / str(number)}"]
            servers[url] = stack.enter_context(running([*command, *options], url)).pid
        first, *others = servers
        for url in others:
            fetch("PUT", f"{first}/admin/cluster/node?url={url}")
        wait_for("the cluster", lambda: not others or len(members(first)) == count)
        yield servers


def members(url: str) -> Any:
    return fetch("GET", f"{url}/cluster/topology")["Topology"]["Members"]


def create(url: str, name: str, tags: str = "") -> None:
    """Create a database with a shard on each of these nodes, or an unsharded one on the first node."""
    record: dict[str, Any] = {"DatabaseName": name, "Topology": {"Members": ["A"]}}
    if tags:
        shards = {str(number): {"Members": [tag]} for number, tag in enumerate(tags)}
        record = {
            "DatabaseName": name,
            "Sharding": {"Shards": shards, "Orchestrator": {"Topology": {"Members": ["A"]}}},
        }
    fetch("PUT", f"{url}/admin/databases?name={name}", record)


def fill(url: str, name: str) -> None:
    for start in range(0, DOCUMENT_COUNT, 1_000):
        fetch("POST", f"{url}/databases/{name}/bulk_docs", save_of(IDS[start : start + 1_000], start))


def wait_for_index(url: str, name: str) -> None:
    query = {"Query": "from index Orders limit 0", "WaitForNonStaleResults": True}
    fetch("POST", f"{url}/databases/{name}/queries", {**query, "WaitForNonStaleResultsTimeout": "00:05:00"})


def cpu_seconds(servers: Servers) -> list[float]:
    return [processor_seconds(pid) for pid in servers.values()]


def cost_us(servers: Servers, request: Callable[[], object], seconds: float) -> float:
    """Return the CPU time of all servers for one request."""
    before, deadline, count = sum(cpu_seconds(servers)), time.monotonic() + seconds, 0
    while time.monotonic() < deadline:
        request()
        count += 1
    return (sum(cpu_seconds(servers)) - before) / count * 1e6


def print_ratios(label: str, measures: Sequence[Callable[[], float]], rounds: int) -> None:
    """Print the median cost of each measure, and the ratio of the first to the last. A first round warms up."""
    costs = [[measure() for measure in measures] for _ in range(rounds + 1)][1:]
    medians = [statistics.median(column) for column in zip(*costs, strict=True)]
    print(f"{label:44}", *(f"{median:8,.0f} µs" for median in medians), f"{medians[0] / medians[-1]:6.2f}", flush=True)


# ---------------------------------------------------------------- 4 shards on 3 nodes


def compare_in_cluster(servers: Servers, options: argparse.Namespace) -> None:
    url = next(iter(servers))
    create(url, "sharded", "ABCA")
    create(url, "plain")
    fill(url, "sharded")
    fill(url, "plain")
    buckets = {id: fetch("GET", f"{url}/debug/sharding/find/bucket?name=sharded&id={id}") for id in IDS[:2_000]}
    elsewhere = [id for id, found in buckets.items() if found["Shard"] in (1, 2)]
    body = order(0)
    print("4 shards on 3 nodes: sharded, unsharded, ratio")
    with contextlib.ExitStack() as stack:
        opened = [stack.enter_context(pynori.open(f"{url}/{name}", cache="none")) for name in ("sharded", "plain")]

        def compare(label: str, request: Callable[[pynori.Database], object]) -> None:
            costs = [lambda each=each: cost_us(servers, lambda: request(each), options.seconds) for each in opened]
            print_ratios(label, costs, options.rounds)

        def put_two(database: pynori.Database) -> None:
            with database.batch() as batch:
                for id in random.sample(IDS, 2):
                    batch.put(id, body)

        compare("load through pynori.open", lambda database: database.get(random.choice(IDS)))
        compare("save through pynori.open", lambda database: database.put(random.choice(IDS), body))
        compare("save of two documents, mostly on two shards", put_two)
    for label, request in (("load, forwarded", load_request), ("save, forwarded", save_request)):
        for connections in (1, CONNECTIONS):
            measures = [
                replayed(servers, name, request, elsewhere, options, connections) for name in ("sharded", "plain")
            ]
            print_ratios(f"{label}, {connections} at a time", measures, options.rounds)


def load_request(name: str, id: str) -> bytes:
    return http_request("GET", f"/databases/{name}/docs?id={id}", {})


def save_request(name: str, id: str) -> bytes:
    return http_request("POST", f"/databases/{name}/bulk_docs", {}, json.dumps(save_of([id], 0)).encode())


def page_request(name: str, id: str) -> bytes:
    text = "from index Orders where Company = $company order by Total as long desc limit 25"
    query = {"Query": text, "QueryParameters": {"company": f"companies/{int(id.partition('/')[2]) % 100}"}}
    return http_request("POST", f"/databases/{name}/queries", {}, json.dumps(query).encode())


def replayed(
    servers: Servers,
    name: str,
    request: Callable[[str, str], bytes],
    ids: Sequence[str],
    options: argparse.Namespace,
    connections: int = CONNECTIONS,
) -> Callable[[], float]:
    """Return a measure of the CPU time of all servers for a request that a C program sends to the first one."""
    folder = Path(tempfile.mkdtemp(dir=options.folder))
    replay = Replay(folder, ([request(name, id)] for id in ids))
    url, pid = next(iter(servers.items()))

    def measure() -> float:
        before, sent_before = sum(cpu_seconds(servers)), replay.sent.get(url, 0)
        replay.run(url, pid, options.seconds, connections=connections)
        return (sum(cpu_seconds(servers)) - before) / (replay.sent[url] - sent_before) * 1e6

    return measure


def save_singly(database: pynori.Database) -> None:
    body = order(0)
    for id in IDS[:6_000]:
        database.put(id, body)


def save_in_batches(database: pynori.Database) -> None:
    for start in range(0, BATCHED_DOCUMENT_COUNT, BATCH_SIZE):
        with database.batch() as batch:
            for number in range(start, start + BATCH_SIZE):
                batch.put(f"orders/{number}", order(number))


def compare_shares(servers: Servers, options: argparse.Namespace) -> None:
    url = next(iter(servers))
    print("each node's CPU time for the same writes and their indexing, in seconds; its share of the documents")
    for save in (save_singly, save_in_batches):
        for layout, tags in (("whole", ""), ("divided", "ABCA")):
            name = f"{save.__name__}.{layout}"
            create(url, name, tags)
            fetch("PUT", f"{url}/databases/{name}/admin/indexes", {"Indexes": [INDEX]})
            before = cpu_seconds(servers)
            with pynori.open(f"{url}/{name}") as database:
                save(database)
            wait_for_index(url, name)
            used = [after - first for first, after in zip(before, cpu_seconds(servers), strict=True)]
            shares = [tags.count(tag) / len(tags) if tags else float(tag == "A") for tag in "ABC"]
            columns = (f"{seconds:6.2f} s ({share:.0%})" for seconds, share in zip(used, shares, strict=True))
            print(f"{name:24}", *columns)


# ---------------------------------------------------------------- the busiest of 3 nodes


def busiest_us(servers: Servers, request: Callable[[], object], seconds: float) -> float:
    """Return the CPU time of the busiest server for one request."""
    before = cpu_seconds(servers)
    deadline = time.monotonic() + seconds
    count = 0
    while time.monotonic() < deadline:
        request()
        count += 1
    return max(map(operator.sub, cpu_seconds(servers), before)) / count * 1e6


def requests_to(database: pynori.Database) -> dict[str, Callable[[], object]]:
    """Store invoices with their customers, and return the requests to compare, by their labels."""
    invoices = database.collection("Invoices")
    with database.batch() as batch:
        for number in range(DOCUMENT_COUNT):
            customer = f"customers/{number % CUSTOMER_COUNT}"
            invoice = order(number) | {"Customer": customer, "@metadata": {"@collection": "Invoices"}}
            batch.put(f"invoices/{number}${customer}", invoice)
    body = order(0)
    rows = [{"Total": number, "Note": order(number)["Note"]} for number in range(BULK_SIZE)]

    def query_by_key() -> object:
        customer = f"customers/{random.randrange(CUSTOMER_COUNT)}"
        return invoices.query("Customer = $id", id=customer, shard_context=customer)

    def put_named_rows() -> object:
        named = [row | {"Key": f"named/{random.getrandbits(48)}"} for row in rows]
        return database.collection("Named").put_many(named, id="Key")

    return {
        "load": lambda: database.get(random.choice(IDS)),
        "save": lambda: database.put(random.choice(IDS), body),
        "query by key": query_by_key,
        f"put_many of {BULK_SIZE:,} rows": lambda: database.collection("Rows").put_many(rows),
        "the same with given ids": put_named_rows,
    }


def spread_loads(servers: Servers, stack: contextlib.ExitStack, options: argparse.Namespace) -> Callable[[], float]:
    """Return a measure of loads from an unsharded database on each node, which shards can at best equal."""
    databases = []
    for url, tag in zip(servers, "ABC", strict=True):
        record = {"DatabaseName": f"only{tag}", "Topology": {"Members": [tag]}}
        fetch("PUT", f"{url}/admin/databases?name=only{tag}", record)
        fill(url, f"only{tag}")
        databases.append(stack.enter_context(pynori.open(f"{url}/only{tag}", cache="none")))
    ids = IDS[: DOCUMENT_COUNT // 3]
    return partial(busiest_us, servers, lambda: random.choice(databases).get(random.choice(ids)), options.seconds)


def key_query_request(name: str, id: str) -> bytes:
    parameters = {"id": id, "__shardContext": {"DocumentIds": [id]}}
    query = {"Query": "from Invoices where Customer = $id", "QueryParameters": parameters}
    body = json.dumps(query | {"WaitForNonStaleResults": True}).encode()
    return http_request("POST", f"/databases/{name.partition('$')[0]}/queries", {}, body)


def saturated(
    servers: Servers, request: Callable[[str, str], bytes], options: argparse.Namespace
) -> Callable[[], float]:
    """Return a measure of the busiest node under load, if each gets its share of the requests as from `pynori.open`."""
    ids = [f"customers/{number}" for number in range(CUSTOMER_COUNT)] if request is key_query_request else IDS
    if len(servers) == 1:
        return replayed(servers, "shop", request, ids, options)

    measures = []
    for shard in fetch("GET", f"{next(iter(servers))}/topology?name=shop&shards=true")["Shards"]:
        ((start, end),) = shard["Buckets"]
        own_ids = [id for id in ids if start <= id_bucket(id) < end]
        node = {shard["Url"]: servers[shard["Url"]]}
        measures.append(replayed(node, shard["Name"], request, own_ids, options))
    return lambda: max(measure() for measure in measures) / len(measures)


def compare_busiest(servers: Servers, options: argparse.Namespace) -> None:
    print("through pynori.open: the busiest of 3 nodes, a single server, ratio")
    with contextlib.ExitStack() as stack:
        single = stack.enter_context(started([*PYNORI, "serve"], Path(options.folder) / "single"))
        measures: dict[str, list[Callable[[], float]]] = {}
        for nodes, tags in ((servers, "ABC"), (single, "")):
            url = next(iter(nodes))
            create(url, "shop", tags)
            fill(url, "shop")
            database = stack.enter_context(pynori.open(f"{url}/shop", cache="none", scan_first=False))
            for label, request in requests_to(database).items():
                measures.setdefault(label, []).append(partial(busiest_us, nodes, request, options.seconds))
        measures["load, from three unsharded databases"] = [spread_loads(servers, stack, options), measures["load"][1]]
        for label, pair in measures.items():
            print_ratios(label, pair, options.rounds)
        print(f"such requests on {CONNECTIONS} connections, to one node at a time")
        for label, request in (("load", load_request), ("save", save_request), ("query by key", key_query_request)):
            pair = [saturated(nodes, request, options) for nodes in (servers, single)]
            print_ratios(label, pair, options.rounds)


# ---------------------------------------------------------------- groups of 3 shards on 3 nodes


def save_basket(database_url: str, number: int, product_count: int) -> None:
    basket = {"p": random.choices(range(GROUP_COUNT), k=product_count), "@metadata": {"@collection": "Baskets"}}
    fetch("PUT", f"{database_url}/docs?id=baskets/{number}", basket)


def top_groups_us(database_url: str, product_count: int) -> float:
    """Save a new basket, and return the latency of the next query, which includes its indexing."""
    save_basket(database_url, random.getrandbits(48), product_count)
    query = {"Query": TOP_GROUPS, "WaitForNonStaleResults": True, "WaitForNonStaleResultsTimeout": "00:05:00"}
    began = time.perf_counter()
    fetch("POST", f"{database_url}/queries", query)
    return (time.perf_counter() - began) * 1e6


def compare_groups(servers: Servers, options: argparse.Namespace) -> None:
    url = next(iter(servers))
    create(url, "sharded", "ABC")
    create(url, "plain")
    database_urls = [f"{url}/databases/{name}" for name in ("sharded", "plain")]
    for database_url in database_urls:
        for number in range(800):
            save_basket(database_url, number, 1_000)
    print("top three of 100,000 groups: 3 shards, unsharded, ratio")
    for count in (10, 1_000):
        queries = [partial(top_groups_us, database_url, count) for database_url in database_urls]
        print_ratios(f"latency after a write to {count:,} groups", queries, 5 * options.rounds)
        costs = [partial(cost_us, servers, query, options.seconds) for query in queries]
        print_ratios("CPU time of that write and query", costs, options.rounds)


# ---------------------------------------------------------------- 3 shards on one node


def compare_on_node(peers: Sequence[Servers], options: argparse.Namespace) -> None:
    for servers in peers:
        url = next(iter(servers))
        create(url, "sharded", "AAA")
        fill(url, "sharded")
    print("3 shards on one node: Pynori, RavenDB, ratio")
    for label, request in (("load", load_request), ("save", save_request), ("ordered page of 25", page_request)):
        if request is page_request:
            for url in (next(iter(servers)) for servers in peers):
                fetch("PUT", f"{url}/databases/sharded/admin/indexes", {"Indexes": [INDEX]})
                wait_for_index(url, "sharded")
        print_ratios(label, [replayed(servers, "sharded", request, IDS, options) for servers in peers], options.rounds)


ON_THREE_NODES = {
    "busiest": compare_busiest,
    "cluster": compare_in_cluster,
    "shares": compare_shares,
    "groups": compare_groups,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--ravendb", type=shlex.split, metavar="COMMAND")
    parser.add_argument("--seconds", type=float, default=2)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("parts", nargs="*", default=["busiest", "cluster", "shares", "groups", "node"])
    options = parser.parse_args()
    serve = [*PYNORI, "serve"]
    with tempfile.TemporaryDirectory() as options.folder, contextlib.ExitStack() as stack:
        folder = Path(options.folder)
        for part, compare in ON_THREE_NODES.items():
            if part in options.parts:
                with started(serve, folder / part, 3) as servers:
                    compare(servers, options)
        if "node" in options.parts:
            commands = [serve, options.ravendb] if options.ravendb else [serve]
            peers = [stack.enter_context(started(each, folder / f"node{at}")) for at, each in enumerate(commands)]
            compare_on_node(peers, options)


if __name__ == "__main__":
    main()
