"""Gives each name a folder of its own, also where the file system takes two names for one.

macOS, and some file systems of Linux, ignore case and Unicode normalization, so `Masse` leads into the folder `Maße`.
They do keep the spelling with which a folder was created, and a folder belongs to the name with that spelling. A name
that leads into the folder of another gets its *alternate* folder, whose name ends with a digest of the spelling.
"""

from __future__ import annotations

import contextlib
import errno
import hashlib
import os
import re
import unicodedata
from pathlib import Path

from pynori.letters import to_lower
from pynori.runtime.files import filesystem
from pynori.runtime.system import host

_DIGEST = re.compile(r"~[0-9a-f]{8}$")  # No name of a database has a tilde.


def fold(name: str) -> str:
    """Return a key that is equal for all names that some file system takes for one."""
    decomposed = unicodedata.normalize("NFD", to_lower(name))
    return unicodedata.normalize("NFD", decomposed.upper().casefold())


def find_folder(directory: Path, name: str) -> Path:
    """Return the folder that a name has in a directory, or the one that it would get.

    From this call until it has created or removed the folder, a caller must exclude all names with the same `fold`.
    """
    digest = hashlib.sha256(name.encode(errors="surrogatepass")).hexdigest()[:8]
    alternate = directory / f"{name}~{digest}"
    if not is_plain_name_usable(name) or _has_entry(alternate):
        return alternate
    stored = stored_spelling(directory, name)
    return directory / name if name in (stored, unicodedata.normalize("NFC", stored)) else alternate


def is_plain_name_usable(name: str) -> bool:
    """Return whether a folder can vouch for this name. HFS+ decomposes names, so on macOS only for a composed one."""
    return not host.IS_MACOS or unicodedata.is_normalized("NFC", name)


def owner_of(folder_name: str) -> str:
    """Return the name for which `find_folder` has chosen a folder."""
    return _DIGEST.sub("", folder_name)


def resolve(path: Path | str) -> Path:
    """Return a path without symbolic links, and spelled as its entries are stored. It need not exist.

    Use this before you compare a user's path with another, or draw conclusions from its names.
    """
    root, *names = Path(os.path.realpath(path)).parts
    resolved = Path(root)
    for name in names:
        try:
            resolved /= stored_spelling(resolved, name) or name
        except OSError:  # A user may be allowed to enter a directory, but not to list it.
            resolved /= name
    return resolved


def stored_spelling(directory: Path, name: str) -> str:
    """Return the name with which the entry that `name` leads to was created, or `name` if there is no such entry.

    The result is "" if the name leads to an entry that is not listed under any known spelling.
    """
    if not any(_has_entry(directory / spelling) for spelling in _other_spellings(name)):
        return name  # This saves reading the directory where case matters.
    if not _has_entry(directory / name):
        return name
    entries = os.listdir(directory)
    if name in entries:
        return name
    key = fold(name)
    similar = [entry for entry in entries if fold(entry) == key]
    if len(similar) > 1:  # This file system tells more names apart than `fold` does.
        with contextlib.suppress(OSError):
            similar.sort(key=lambda entry: not (directory / entry).samefile(directory / name))
    return similar[0] if similar else ""


def _other_spellings(name: str) -> set[str]:
    """Return spellings of which one leads to the name's entry, if the file system takes any other for the name."""
    # Not every file system that ignores case knows that the capital of `ß` is `SS`.
    simply_swapped = "".join(letter.swapcase() if letter.swapcase().swapcase() == letter else letter for letter in name)
    normalized = {unicodedata.normalize("NFC", name), unicodedata.normalize("NFD", name)}
    return {name.swapcase(), simply_swapped, *normalized} - {name}


def _has_entry(path: Path) -> bool:
    try:
        return filesystem.exists(path, follow_symlinks=False)
    except OSError as error:
        if error.errno == errno.ENAMETOOLONG:  # Another spelling may be longer than the name.
            return False
        raise
