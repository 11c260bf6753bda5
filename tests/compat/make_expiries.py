"""Makes the golden folder with a schedule: python -m tests.compat.make_expiries. Do not make a released one again."""

import tarfile
import tempfile
from pathlib import Path

import pynori

ARCHIVE = Path(__file__).resolve().parent / "expiries" / "1.tar.xz"


def main() -> None:
    ARCHIVE.parent.mkdir()
    with tempfile.TemporaryDirectory() as folder, tarfile.open(ARCHIVE, "w:xz") as archive:
        with pynori.open(folder) as db, db.batch() as batch:
            batch.put("rows/lasting", {"@metadata": {"@expires": "2999-01-01", "@ttl": True}})
            batch.put("rows/dated", {"@metadata": {"@expires": "2020-01-01"}})
            batch.put("rows/over", {"@metadata": {"@expires": "2020-01-01", "@ttl": True}})
        for path in sorted(Path(folder).iterdir()):
            if path.name not in ("lock", "Indexes"):
                archive.add(path, path.name)


if __name__ == "__main__":
    main()
