"""Makes the golden folder with a schema: python -m tests.compat.make_schemas. Do not make a released one again."""

import tarfile
import tempfile
from pathlib import Path

import pynori

ARCHIVE = Path(__file__).resolve().parent / "schemas" / "1.tar.xz"
SCHEMA = {"type": "object", "required": ["Name"]}


def write_folder(folder: Path) -> None:
    """Create a database in which Users has a schema, and Former has had one."""
    with pynori.open(folder) as db:
        for name in ("Users", "Former"):
            db.collection(name).set_schema(SCHEMA)
        db.collection("Former").remove_schema()


def unpack_folder(folder: Path, golden: Path = ARCHIVE) -> None:
    """Unpack the golden copy of that database, or of another."""
    with tarfile.open(golden) as archive:
        if hasattr(tarfile, "data_filter"):  # Debian 12's Python is older
            archive.extraction_filter = tarfile.data_filter
        archive.extractall(folder)


def main() -> None:
    ARCHIVE.parent.mkdir()
    with tempfile.TemporaryDirectory() as folder, tarfile.open(ARCHIVE, "w:xz") as archive:
        write_folder(Path(folder))
        for path in sorted(Path(folder).iterdir()):
            if path.name != "lock":
                archive.add(path, path.name)


if __name__ == "__main__":
    main()
