"""The files in which the client remembers a database's nodes, against the example of pynori/client/FORMAT.md."""

from pathlib import Path

from pynori.api.options import Options
from pynori.client.discovery import Discovery, Instance, Topology, read_addresses

GOLDEN = Path(__file__).parent / "testdata/topology_cache"
URLS = ["http://127.0.0.1:8082", "http://127.0.0.1:8081"]
CLUSTER_ID = "5b1c0a52-7a0e-4d0b-9c53-0d6f3c1e8a47"


def discovery_in(folder):
    return Discovery(*read_addresses(["http://127.0.0.1:8081/Shop"]), Options(topology_cache=folder))


def files_in(folder):
    return {path.name: path.read_bytes() for path in folder.iterdir()}


def test_the_cache_is_written_as_in_the_golden_files(tmp_path):
    discovery = discovery_in(tmp_path)
    discovery.cluster_id = CLUSTER_ID
    discovery.remember(Topology(list(map(Instance, URLS)), 1))
    assert files_in(tmp_path) == files_in(GOLDEN)


def test_the_golden_files_are_read():
    discovery = discovery_in(GOLDEN)
    assert list(map(str, discovery._cached())) == URLS
    assert discovery._cached_cluster_id() == CLUSTER_ID


def test_a_cache_of_version_1_has_addresses_and_no_cluster(tmp_path):
    [addresses] = GOLDEN.glob("*.topology")
    (tmp_path / addresses.name).write_bytes(addresses.read_bytes())
    discovery = discovery_in(tmp_path)
    assert list(map(str, discovery._cached())) == URLS
    assert discovery._cached_cluster_id() == ""
