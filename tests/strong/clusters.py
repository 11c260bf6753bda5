"""Strong databases on clusters of server processes."""

from tests.waiting import wait_until

STRONG = {"Replication.Consistency": "Strong"}
PYTHON_CLIENT = {"User-Agent": "python-requests/2", "Raven-Client-Version": "7.2"}  # headers of RavenDB's client


def strong_database(cluster, factor=3, **record):
    """Return a context with a new strong database on the first nodes of a cluster."""
    return cluster.database(0, factor, Settings=STRONG, **record)


def create_only_voter(cluster):
    """Return a database whose only copy, on node A, has a log."""
    database = cluster.create(0, 2, Settings=STRONG, Topology={"Members": ["A", "C"]})
    leave_only_voter(database, "C", keeps_files=False)
    return database


def leave_only_voter(database, removed_tag, keeps_files):
    """Remove the copy beside that of node A. The log stays, because the replication factor asks for another copy."""
    server = database.server
    names = {"DatabaseNames": [database.name]}
    server.ask("POST", "/admin/databases/disable", names)  # Otherwise the log might go before the factor is raised.
    removal = {**names, "FromNodes": [removed_tag], "HardDelete": not keeps_files, "Force": True}
    server.ask("DELETE", "/admin/databases", removal)
    wish = {"ReplicationFactor": 2, "DynamicNodesDistribution": False}
    server.ask("POST", "/admin/databases/topology/modify", wish, name=database.name)
    server.ask("POST", "/admin/databases/enable", names)

    def votes_alone():
        status = server.ask("GET", "/admin/databases/consistency", name=database.name)
        return (status["Voters"], status["Leader"], status["IsConverting"]) == (["A"], "A", False)

    wait_until(votes_alone)
