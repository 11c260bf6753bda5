"""Strong databases on clusters of server processes."""

STRONG = {"Replication.Consistency": "Strong"}


def strong_database(cluster, factor=3, **record):
    """Return a context with a new strong database on the first nodes of a cluster."""
    return cluster.database(0, factor, Settings=STRONG, **record)
