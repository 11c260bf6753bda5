"""Strong databases on clusters of server processes."""

from tests.waiting import wait_until

STRONG = {"Replication.Consistency": "Strong"}
PYTHON_CLIENT = {"User-Agent": "python-requests/2", "Raven-Client-Version": "7.2"}  # headers of RavenDB's client


def strong_database(cluster, factor=3, **record):
    """Return a context with a new strong database on the first nodes of a cluster."""
    return cluster.database(0, factor, Settings=STRONG, **record)


def create_only_voter(cluster, tag="A"):
    """Return a database with one copy and a log, which it keeps because its replication factor asks for another."""
    helper = next(other for other in reversed(cluster.tags) if other != tag)
    database = cluster.create(0, 2, Settings=STRONG, Topology={"Members": [tag, helper]})
    server = database.server
    names = {"DatabaseNames": [database.name]}
    server.ask("POST", "/admin/databases/disable", names)  # Otherwise the log might go before the factor is raised.
    server.ask("DELETE", "/admin/databases", {**names, "FromNodes": [helper], "HardDelete": True, "Force": True})
    wish = {"ReplicationFactor": 2, "DynamicNodesDistribution": False}
    server.ask("POST", "/admin/databases/topology/modify", wish, name=database.name)
    server.ask("POST", "/admin/databases/enable", names)

    def votes_alone():
        status = server.ask("GET", "/admin/databases/consistency", name=database.name)
        return (status["Voters"], status["Leader"], status["IsConverting"]) == ([tag], tag, False)

    wait_until(votes_alone)
    return database
