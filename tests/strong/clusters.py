"""Strong databases on clusters of server processes."""

STRONG = {"Replication.Consistency": "Strong"}
PYTHON_CLIENT = {"User-Agent": "python-requests/2", "Raven-Client-Version": "7.2"}  # headers of RavenDB's client


def strong_database(cluster, factor=3, **record):
    """Return a context with a new strong database on the first nodes of a cluster."""
    return cluster.database(0, factor, Settings=STRONG, **record)
