"""Finds the route for a method and a path, in a case-insensitive trie that is built from the table of routes.

Three segments in the table are variable. `{db}` matches the name of any database, `{file}` any other name, and `{key}`
all the rest of the path. Recently found paths are cached. Building the router fails if two rows have the same method
and path.
"""

from __future__ import annotations

from collections.abc import Sequence

from pynori.http.core.missing_features import no_handler, no_route
from pynori.http.core.request import Route, decode_percent, one_spelling
from pynori.letters import to_lower
from pynori.limits import ROUTER_PATHS_MAX
from pynori.runtime.threadsafe.locking import OwningThread

DATABASE = "{db}"
FILE = "{file}"
KEY = "{key}"


class Segment:
    """One path segment: what may follow, and the routes that end here by method."""

    __slots__ = ("children", "database", "file", "key", "routes")

    def __init__(self) -> None:
        self.children: dict[str, Segment] = {}
        self.database: Segment | None = None  # `{db}`: matches any name that is not among the children
        self.file: Segment | None = None  # `{file}`: the same, for a name that is not that of a database
        self.key: Segment | None = None  # `{key}`: matches all the rest of the path
        self.routes: dict[str, Route] = {}


class Router:
    """Finds routes. Paths that were found are remembered as they were spelt, up to ROUTER_PATHS_MAX."""

    def __init__(self, routes: Sequence[Route], is_whole_api: bool = True) -> None:
        """Build the trie. With `is_whole_api`, the error for an unknown path may name a missing feature."""
        self._refusal = no_route if is_whole_api else no_handler
        self.routes = tuple(routes)
        self._root = Segment()
        self._owner = OwningThread("the paths that the router remembers")
        self._found: dict[str, tuple[dict[str, Route], str]] = {}
        for route in routes:
            self._add(route)

    def _add(self, route: Route) -> None:
        here = self._root
        for segment in segments(route.path):
            if segment == DATABASE:
                here.database = here = here.database or Segment()
            elif segment == FILE:
                here.file = here = here.file or Segment()
            elif segment == KEY:
                here.key = here = here.key or Segment()
            else:
                here = here.children.setdefault(to_lower(segment), Segment())
        if route.method in here.routes:
            raise ValueError(f"routes.py has two rows for {route.method} {route.path}")
        here.routes[route.method] = route

    def find(self, method: str, path: str) -> tuple[Route, str]:
        """The route and the decoded name of the database in the path. Raises RouteNotFound."""
        found = self._found.get(path)
        if found is None:
            self._owner.check()
            found = self._walk(method, path)
            if len(self._found) >= ROUTER_PATHS_MAX:
                self._found.clear()
            self._found[path] = found
        routes, database_name = found
        route = routes.get(method) or (routes.get("GET") if method == "HEAD" else None)
        if route is None:
            raise self._refusal(method, path)
        return route, database_name

    def _walk(self, method: str, path: str) -> tuple[dict[str, Route], str]:
        """Follow a path through the trie. Return its routes by method, and the name of the database in it."""
        here: Segment | None = self._root
        database_name = ""
        for segment in segments(path):
            assert here is not None
            if here.key is not None:
                return here.key.routes, database_name
            child = here.children.get(to_lower(segment))
            if child is None and segment:
                child = here.database or here.file
                if here.database is not None:
                    database_name = one_spelling(decode_percent(segment))
            here = child
            if here is None:
                break
        if here is None or not here.routes:
            raise self._refusal(method, path)
        return here.routes, database_name


def segments(path: str) -> list[str]:
    return path.strip("/").split("/")
