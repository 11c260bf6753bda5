"""The rows of a help desk. Its documents are larger than those of `rows.py`, nested, and not only ASCII."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from bench.headline.rows import Operation, Row, Sizes
from bench.headline.store import Client, Fields, Style, Table, fields_of

TICKETS_PER_CUSTOMER = 5
WORDS = ["invoice", "printer", "Rückgabe", "délai", "請求書", '"urgent"', "password", "thanks\n", "delivery", "again"]


@dataclass
class Message:
    author: str
    text: str
    is_internal: bool


@dataclass
class Ticket:
    customer: str
    number: int
    state: str
    assignee: str | None
    labels: dict[str, str]
    messages: list[Message]


@dataclass
class Event:
    ticket: int
    former_assignee: str | None


class HelpDesk(Row):
    weight = 4
    tickets = Table("tickets", Ticket, ("customer", "number"))

    def contents(self) -> dict[Table, dict[str, Fields]]:
        return self.filled(self.tickets, lambda number: self.ticket(number, self.customer_of(number)))

    def customer_of(self, number: int) -> str:
        return f"Customer {number // TICKETS_PER_CUSTOMER}"

    def ticket(self, number: int, customer: str) -> Fields:
        texts = [" ".join(self.dice.choices(WORDS, k=40)) for _ in range(self.dice.randint(1, 12))]
        return {
            "customer": customer,
            "number": number,
            "state": "open",
            "assignee": None,
            "labels": {"channel": "mail", "topic": self.dice.choice(WORDS)},
            "messages": [{"author": customer, "text": text, "is_internal": False} for text in texts],
        }


class Browsing(HelpDesk):
    """An agent lists the tickets of a customer, and opens one."""

    def operation(self, style: Style, share: range) -> Operation:
        number = self.dice.choice(share)

        async def browse(client: Client) -> Any:
            listed = await client.page(self.tickets, self.customer_of(number))
            return listed, await client.get(self.tickets, self.tickets.id(number))

        return browse


class Filing(HelpDesk):
    """A customer files a ticket, which is answered, and then lists the latest ones."""

    tickets = Table("requests", Ticket, ("customer", "number"))

    def operation(self, style: Style, share: range) -> Operation:
        number = next(self.serials)
        id = self.tickets.id(number)
        customer = f"Caller {self.dice.choice(share)}"
        ticket = style.value(self.tickets, self.ticket(number, customer))

        async def file(client: Client) -> Any:
            await client.insert(self.tickets, id, ticket)
            await client.set_field(self.tickets, id, "state", "answered")
            return await client.page(self.tickets, customer)

        return file


class Assigning(HelpDesk):
    """A transaction gives a ticket to another agent, and records that."""

    tickets = Table("cases", Ticket)
    _events = Table("events", Event)

    def contents(self) -> dict[Table, dict[str, Fields]]:
        return {**super().contents(), self._events: {}}

    def operation(self, style: Style, share: range) -> Operation:
        number = self.dice.choice(share)
        serial = next(self.serials)

        def assign(tickets: list[Any]) -> tuple[Table, str, Any]:
            ticket = fields_of(tickets[0])
            event = {"ticket": number, "former_assignee": ticket["assignee"]}
            ticket["assignee"] = f"Agent {serial}"
            return self._events, self._events.id(serial), style.value(self._events, event)

        return lambda client: client.transact({self.tickets: [self.tickets.id(number)]}, assign)


ROWS: dict[str, Callable[[Sizes], Row]] = {"desk-browse": Browsing, "desk-file": Filing, "desk-assign": Assigning}
