"""The table of routes: documented, unique, and docs/http.md says the same."""

from __future__ import annotations

from pathlib import Path

from pynori.http.api import describe, description
from pynori.http.core.router import Router
from pynori.http.routes import ROUTES

ROOT = Path(__file__).resolve().parent.parent.parent


def test_api_page_is_the_table() -> None:
    """docs/http.md is what the table gives; after a change: python -m pynori.http.api > docs/http.md."""
    page = ROOT / "docs" / "http.md"
    assert page.read_text() == describe(ROUTES)


def test_rows_are_sorted_and_described() -> None:
    """Rows stand in the order of their paths, each handler says what it does, and no row hides another."""
    paths = [route.path for route in ROUTES]
    assert paths == sorted(paths)
    assert [route for route in ROUTES if not description(route)] == []
    Router(ROUTES)
