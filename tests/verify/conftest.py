"""The server, the databases and the SQLite target of tests/etl."""

from tests.etl.conftest import db, new_db, server, sqlite  # noqa: F401
