"""What the tests of folders share."""

import hashlib
from pathlib import Path

import pynori

BY_NUMBER = "from r in docs.Rows select new { r.n }"


def state_of(folder: Path) -> dict[str, tuple[int, str]]:
    """Return the modification time and the digest of everything in a folder."""
    return {
        str(path.relative_to(folder)): (
            path.stat().st_mtime_ns,
            hashlib.sha1(path.read_bytes()).hexdigest() if path.is_file() else "",
        )
        for path in (folder, *folder.rglob("*"))
    }


def numbers_in_index(db: pynori.Database) -> list[int]:
    results = db.query("from index 'ByNumber' order by n as long")
    assert db.index_state("ByNumber").entries == len(results)
    return [row["n"] for row in results]


def embed(texts: list[str]) -> list[list[float]]:
    return [[text.count("a") + 0.1, text.count("o") + 0.1] for text in texts]
