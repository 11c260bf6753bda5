"""The databases of each kind that the tests of the Python API use."""

from tests.api.conftest import db, own_cache, server, url  # noqa: F401
