"""Services register under leases, and a load balancer keeps the list of those that are alive.

pynori serve --rpc-addr 127.0.0.1:6000 &
python examples/key_value/service_registry.py [ADDRESS]
"""

import sys
from collections.abc import Iterator

import pynori.kv
from pynori.errors import HistoryGone


def register(kv: pynori.kv.Client, name: str, url: str) -> pynori.kv.Lease:
    """Publish a service for as long as the client renews its lease. Its two keys come and go together."""
    services = kv.namespace("discovery")
    lease = services.lease(ttl=3)
    services.put_many({f"web/{name}": url, f"owners/{name}": "the shop team"}, lease=lease)
    return lease


def follow(kv: pynori.kv.Client) -> Iterator[list[str]]:
    """Yield the URLs of the live services, at first and after each change."""
    services = kv.namespace("discovery")
    while True:
        scan = services.scan("web/")
        urls = {entry.key: entry.value.decode() for entry in scan}
        yield sorted(urls.values())
        try:
            with services.watch(prefix="web/", resume_token=scan.resume_token) as changes:
                for change in changes:
                    if change.value is None:
                        urls.pop(change.key, None)
                    else:
                        urls[change.key] = change.value.decode()
                    yield sorted(urls.values())
            return
        except HistoryGone:
            continue  # it was cut off for too long, and reads the list again


def main(address: str = "127.0.0.1:6000") -> None:
    with pynori.kv.connect(address) as balancer, pynori.kv.connect(address) as first:
        lists = follow(balancer)
        with register(first, "first", "http://web1:8000"):
            print("at the start:", next(lists))
            with pynori.kv.connect(address) as second:
                register(second, "second", "http://web2:8000")
                print("the second has registered:", next(lists))
            print("it has stopped without a word, and its lease has expired:", next(lists))
        print("the first has revoked its lease:", next(lists))


if __name__ == "__main__":
    main(*sys.argv[1:])
