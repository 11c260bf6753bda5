"""Makes the golden folder with version 2 of the stored rules: python -m tests.compat.make_unique_readings.

Do not make a released one again.
"""

import asyncio
import json
import tarfile
import tempfile
from pathlib import Path

from pynori.documents.database import Database, DatabaseOptions
from pynori.documents.unique_rules import FieldReading, FieldType, Suspension, UniqueRule, encode_rules

ARCHIVE = Path(__file__).resolve().parent / "unique" / "2.tar.xz"
# Each type has a field of its name. These are its stored value, and another spelling of that.
SPELLINGS = {
    FieldType.INTEGER: (5, "5"),
    FieldType.FLOAT: (0.5, "0.5"),
    FieldType.DECIMAL: ("1.50", 1.5),
    FieldType.DATE: ("2026-03-01", "2026-03-01T00:00:00"),
    FieldType.DATETIME: ("2026-03-01T10:00:00Z", "2026-03-01T12:00+02:00"),
    FieldType.UUID: ("ab" * 16, "AB" * 16),
    FieldType.TIME_OF_DAY: ("10:00:00Z", "11:00+01:00"),
    FieldType.DURATION: ("PT3600S", "PT1H"),
    FieldType.BASE64: ("+/8=", "-_8"),
}


def document(collection: str, members: dict[str, object]) -> bytes:
    return json.dumps({**members, "@metadata": {"@collection": collection}}).encode()


def rule(collection: str, name: str, reading: FieldReading | None = None) -> UniqueRule:
    return UniqueRule(collection, ((name,),), readings=(reading,) if reading else ())


async def write_folder(folder: Path) -> None:
    """No host gives its collections different flags, but so one folder has all of them."""
    typed = [rule("Rows", kind.value, FieldReading(kind)) for kind in SPELLINGS]
    moved = rule("Moved", "v", FieldReading(default="7", other_paths=(("box", "old"),)))
    encoded = [
        encode_rules([*typed, moved]),
        encode_rules([rule("Suspended", "v")], Suspension.MULTI_MASTER),
        encode_rules([rule("Converting", "v")], Suspension.CONVERTING),
        encode_rules([rule("Sharded", "v")], is_shard=True),
    ]
    database = await Database.create(folder, "golden", DatabaseOptions())
    try:
        merged = {name: rules for part in encoded for name, rules in json.loads(part).items()}
        database._writer.enforce_unique(json.dumps(merged).encode())
        await database.put("rows/1", document("Rows", {kind.value: values[0] for kind, values in SPELLINGS.items()}))
        await database.put("moved/1", document("Moved", {}))
    finally:
        await database.close()


def main() -> None:
    with tempfile.TemporaryDirectory() as temporary, tarfile.open(ARCHIVE, "w:xz") as archive:
        folder = Path(temporary) / "golden"
        asyncio.run(write_folder(folder))
        for path in sorted(folder.iterdir()):
            if path.name != "lock":
                archive.add(path, path.name)


if __name__ == "__main__":
    main()
