"""Makes the golden folder with purged deletions: python -m tests.compat.make_horizons. Never remake a released one."""

import tarfile
import tempfile
from pathlib import Path

import pynori

ARCHIVE = Path(__file__).resolve().parent / "horizons" / "1.tar.xz"


def main() -> None:
    ARCHIVE.parent.mkdir()
    with tempfile.TemporaryDirectory() as folder, tarfile.open(ARCHIVE, "w:xz") as archive:
        with pynori.open(folder) as db:
            db.put("rows/1", {})
            db.delete("rows/1")
            db.put("others/1", {})
            db.backend.purger.purge(0)
        for path in sorted(Path(folder).iterdir()):
            if path.name != "lock":
                archive.add(path, path.name)


if __name__ == "__main__":
    main()
