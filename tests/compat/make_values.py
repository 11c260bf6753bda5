"""Makes the golden folder with value indexes: python -m tests.compat.make_values. Do not make a released one again."""

import tarfile
import tempfile
from dataclasses import dataclass
from datetime import date, datetime
from decimal import Decimal
from pathlib import Path
from uuid import UUID

import pynori

ARCHIVE = Path(__file__).resolve().parent / "values" / "1.tar.xz"
VALUES = ["Äda", "", "x" * 300, 0, -1.5, 10**30, True, "2026-03-01T10:00:00+02:00", None]


@dataclass
class Order:
    at: datetime
    day: date
    price: Decimal
    token: UUID
    weight: float
    count: int = 1
    id: str | None = None


def selections(db: pynori.Database) -> list[pynori.Selection]:
    """Return selections whose indexes have each reading of a column."""
    rows = db.collection("Rows")
    orders = db.collection(Order)
    R = rows.fields
    P = orders.fields
    return [
        rows.where(R.tags.contains(0)).order_by(-R.plain),
        rows.where(R.time > datetime(2026, 1, 1)).order_by(R.plain.ignoring_case(), R.id),
        rows.where(R.id == "rows/first"),
        orders.where(P.count == 1).order_by(P.at, -P.day, P.price),
        orders.where().order_by(P.token, P.weight, P.id),
    ]


def main() -> None:
    ARCHIVE.parent.mkdir()
    with tempfile.TemporaryDirectory() as folder, tarfile.open(ARCHIVE, "w:xz") as archive:
        with pynori.open(folder, scan_first=False) as db:
            rows = db.collection("Rows", unique=["plain", pynori.Unique("shop", "box.code", ignore_case=True)])
            for value in VALUES:
                rows.put({"plain": value, "time": value, "shop": 1, "box": {"code": value}, "tags": [value, 0]})
            rows.put({"id": "rows/first"})
            db.collection(Order).put(Order(datetime(2026, 3, 1), date(2026, 3, 1), Decimal("1.50"), UUID(int=7), 2.5))
            for selection in selections(db) * 2:
                selection.first()
        for path in sorted(Path(folder).iterdir()):
            if path.name not in ("lock", "Indexes"):
                archive.add(path, path.name)


if __name__ == "__main__":
    main()
