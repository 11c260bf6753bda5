"""The classes of a small shop."""

from dataclasses import dataclass, field
from datetime import datetime


@dataclass
class Product:
    name: str
    price: float
    tags: list[str] = field(default_factory=list)
    added: datetime | None = None


@dataclass
class Order:
    product: str
    count: int = 1
    id: str | None = None
