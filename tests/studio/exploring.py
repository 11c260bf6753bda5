"""The tour of the data explorer by mouse, for its browser test and for bench/macro/studio.py."""

import csv
import random
import time
from collections.abc import Iterator
from typing import Any

from playwright.sync_api import Locator, Page, expect

CORRECTED_TOTAL = "99999.5"
LINE_HEIGHT = 28  # pixels, of a list of values
COUNTRIES = ["Germany", "France", "Brazil", "Japan", "Norway", "Kenya", "Canada"]


def make_orders(count: int, customer_count: int, month_count: int) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the ids and the documents of orders in the first months of 2024."""
    chance = random.Random(count)
    for number in range(count):
        day = f"2024-{chance.randint(1, month_count):02}-{chance.randint(1, 28):02}"
        order = {
            "Customer": f"customers/{chance.randrange(customer_count)}",
            "OrderedAt": f"{day}T{chance.randrange(24):02}:{chance.randrange(60):02}:{chance.randrange(60):02}Z",
            "Total": chance.randrange(100, 500_000) / 100,
            "Country": chance.choice(COUNTRIES),
            "Paid": chance.random() < 0.9,
            "@metadata": {"@collection": "Orders"},
        }
        yield f"orders/{number}.", order


def largest_of_march(orders: Iterator[tuple[str, dict[str, Any]]], customer: int) -> list[str]:
    """Return the ids of a customer's three largest orders of March."""
    own = [
        (order["Total"], id)
        for id, order in orders
        if order["Customer"] == f"customers/{customer}" and order["OrderedAt"].startswith("2024-03")
    ]
    return [id for _, id in sorted(own, reverse=True)[:3]]


class Tour:
    """Begins at the list of databases. `steps` has what each click was for, and the seconds until it could be made."""

    def __init__(self, page: Page) -> None:
        self.page = page
        self.steps: list[tuple[str, float]] = []
        self._last_click = time.perf_counter()

    def click(self, purpose: str, element: Locator) -> None:
        element.click()
        self.steps.append((purpose, time.perf_counter() - self._last_click))
        self._last_click = time.perf_counter()

    def button(self, name: str) -> Locator:
        return self.page.get_by_role("button", name=name, exact=True)

    def run(self, database: str, customer: int, largest: list[str]) -> list[dict[str, str]]:
        """Find the `largest` orders, correct the last of them so that it becomes the first, and return the export."""
        page = self.page
        self.click("the database", page.get_by_role("main").get_by_role("link", name=database, exact=True))
        self.click("the collection", page.locator(".sidebar").get_by_role("link", name="Orders"))
        self.click("the menu of Customer", self.button("Menu of Customer"))
        customers = page.get_by_role("region", name="values in order")
        customers.hover()
        page.mouse.wheel(0, customer * LINE_HEIGHT)
        self.click("the customer", customers.get_by_text(f"customers/{customer}", exact=True))
        self.click("create the index", self.button("Create the index"))
        expect(page.get_by_text("matching, of")).to_be_visible()
        self.click("the menu of OrderedAt", self.button("Menu of OrderedAt"))
        self.click("the month", page.get_by_role("button", name="March 2024"))
        self.click("sort by Total", self.button("Total"))
        self.click("the first three", self.button("First 3"))
        expect(page.locator("td.id")).to_have_text(largest)
        total = page.locator("td.number").last
        total.hover()
        self.click("edit the value", total.locator(".pencil"))
        expect(page.get_by_label("Value", exact=True)).to_be_focused()
        page.keyboard.type(CORRECTED_TOTAL)
        self.click("save", self.button("Save"))
        expect(page.locator("td.number").first).to_have_text(CORRECTED_TOTAL)
        with page.expect_download() as download:
            self.click("export", self.button("Export CSV"))
        return list(csv.DictReader(download.value.path().read_text("utf-8-sig").splitlines()))
