"""The server and the databases of tests/api."""

from tests.api.conftest import own_cache, server, url  # noqa: F401
