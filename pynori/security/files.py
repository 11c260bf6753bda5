"""Reads and writes the files of certificates and keys. It works without the extra `security`.

Reading tolerates what editors, shells and secret stores do to such files: UTF-16, a byte order mark, base64,
indentation and other line ends.
"""

from __future__ import annotations

import base64
import binascii
import codecs
import os
import re
from dataclasses import dataclass
from pathlib import Path

from pynori.errors import InvalidArgument
from pynori.limits import CERTIFICATE_FILE_SIZE_BYTES_MAX
from pynori.runtime.system.host import sync_file

_BLOCK = re.compile(rb"-----BEGIN ([A-Z0-9 ]{1,40})-----((?>(?:[^-]++|-(?!-))*))-----END \1-----")


@dataclass(frozen=True, slots=True, repr=False)
class PemBlock:
    """What stands between BEGIN and END."""

    label: str
    body: bytes

    @property
    def text(self) -> bytes:
        """The block with clean line ends, and without indentation."""
        lines = b"\n".join(line.strip() for line in self.body.strip().splitlines())
        return b"-----BEGIN %b-----\n%b\n-----END %b-----\n" % (self.label.encode(), lines, self.label.encode())

    def der(self) -> bytes:
        """Return the decoded bytes of the block, or raise InvalidArgument if its base64 is damaged."""
        try:
            return base64.b64decode(b"".join(self.body.split()), validate=True)
        except binascii.Error:
            raise InvalidArgument(f"the text of its {self.label} is damaged") from None


def pem_blocks(data: bytes) -> list[PemBlock]:
    """The blocks of a PEM file; none for another file. Raises: InvalidArgument, when one is cut off."""
    blocks = [PemBlock(label.decode("ascii"), body) for label, body in _BLOCK.findall(data)]
    if len(blocks) < data.count(b"-----BEGIN "):
        raise InvalidArgument("it is truncated: a BEGIN line has no END line")
    return blocks


def unwrapped(data: bytes) -> bytes:
    """The content of a file that may be saved as UTF-16, or as base64."""
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        data = data.decode("utf-16", "replace").encode()
    data = data.removeprefix(codecs.BOM_UTF8)
    try:
        return base64.b64decode(b"".join(data.split()), validate=True)
    except binascii.Error:
        return data


def read_file(path: Path) -> bytes:
    """Return the content of a file of bounded size. Raises InvalidArgument, whose message names the file."""
    try:
        with path.open("rb") as file:
            data = file.read(CERTIFICATE_FILE_SIZE_BYTES_MAX + 1)
    except OSError as error:
        raise InvalidArgument(f"{path} cannot be read: {error.strerror}") from None
    if len(data) > CERTIFICATE_FILE_SIZE_BYTES_MAX:
        limit = f"CERTIFICATE_FILE_SIZE_BYTES_MAX ({CERTIFICATE_FILE_SIZE_BYTES_MAX})"
        raise InvalidArgument(f"{path} is larger than {limit}")
    return data


def write_private(path: Path, data: bytes) -> None:
    """Write and sync a new file that only its owner may read. Raises: OSError, also when the file exists."""
    with open(path, "xb", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
        file.write(data)
        file.flush()
        sync_file(file.fileno())
