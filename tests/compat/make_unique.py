"""Makes the golden folder with unique rules: python -m tests.compat.make_unique. Do not make a released one again."""

import tarfile
import tempfile
from pathlib import Path

import pynori

ARCHIVE = Path(__file__).resolve().parent / "unique" / "1.tar.xz"
VALUES = ["Äda", "", 0, -1.5, 10**30, True, False, "2026-03-01T10:00:00+02:00"]


def main() -> None:
    ARCHIVE.parent.mkdir()
    with tempfile.TemporaryDirectory() as folder, tarfile.open(ARCHIVE, "w:xz") as archive:
        with pynori.open(folder) as db:
            rows = db.collection("Rows", unique=["plain", pynori.Unique("shop", "box.code", ignore_case=True)])
            rows.put_many({"plain": value, "shop": 1, "box": {"code": value}} for value in VALUES)
        for path in sorted(Path(folder).iterdir()):
            if path.name not in ("lock", "Indexes"):
                archive.add(path, path.name)


if __name__ == "__main__":
    main()
