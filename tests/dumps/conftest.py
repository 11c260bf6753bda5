"""One server for all tests of dumps, whose files are checked at the end, and new databases in it."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing

import pytest

from tests.dumps.every_kind import fill
from tests.dumps.remote import Remote
from tests.system.official.conftest import server_url as server_url


@pytest.fixture
def new(server_url: str) -> Iterator[Callable[[], Remote]]:
    """Yield a function that creates an empty database. The databases are kept for the final check of the files."""
    with ExitStack() as stack:

        def make() -> Remote:
            stack.enter_context((made := Remote(server_url)).http)
            return made

        yield make


@pytest.fixture(scope="package")
def filled(server_url: str) -> Iterator[Remote]:
    """Yield a database that has every kind of item. Tests share it, so they must only read it."""
    with closing(Remote(server_url)) as db:
        fill(db, 1)
        yield db
