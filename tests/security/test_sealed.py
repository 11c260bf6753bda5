"""Encrypted streams and temporary files give back what was written, and nothing else."""

import io
import random

import pytest

from pynori.errors import Corrupt, InvalidArgument, WrongKey
from pynori.security.keys import Key
from pynori.security.sealed import CHUNK_SIZE_BYTES, SealedWriter, read_sealed
from pynori.security.sealed_temporary import temporary_file

KEY = Key(bytes(range(32)))


def sealed(plain: bytes) -> bytes:
    file = io.BytesIO()
    with SealedWriter(file, KEY) as writer:
        writer.write(plain[:7])
        writer.write(plain[7:])
    return file.getvalue()


def opened(stored: bytes, key: Key = KEY) -> bytes:
    return read_sealed(io.BytesIO(stored), key, "The file").read()


@pytest.mark.parametrize("size", [0, 1, CHUNK_SIZE_BYTES - 1, CHUNK_SIZE_BYTES, 3 * CHUNK_SIZE_BYTES + 5])
def test_stream(size: int) -> None:
    """A stream comes back whole, and each cut, addition and flipped bit is noticed."""
    stored = sealed(b"m" * size)
    assert opened(stored) == b"m" * size and b"m" * 8 not in stored
    with pytest.raises(WrongKey, match="another key"):
        opened(stored, Key.generate())
    for at in [*range(70), len(stored) // 2, len(stored) - 17 - size % CHUNK_SIZE_BYTES, len(stored) - 1]:
        for changed in (stored[:at], stored + b"\0", stored[:at] + bytes([stored[at] ^ 1]) + stored[at + 1 :]):
            with pytest.raises((Corrupt, WrongKey)):
                opened(changed)


def test_failed_writer_leaves_a_cut_stream() -> None:
    """An error in the middle does not make a shorter stream that looks whole."""
    file = io.BytesIO()
    with pytest.raises(KeyError), SealedWriter(file, KEY) as writer:
        writer.write(b"half")
        raise KeyError
    with pytest.raises(Corrupt, match="truncated"):
        opened(file.getvalue())


def test_temporary_file_acts_as_a_file() -> None:
    """Random writes, reads and cuts agree with a plain file."""
    rand, model = random.Random(1), io.BytesIO()
    with temporary_file(1, encrypted=True) as file:
        for _ in range(300):
            end = model.seek(0, 2)
            assert file.seek(0, 2) == end
            file.seek(model.seek(rand.choice([end, rand.randint(0, end)])))
            size, choice = rand.choice([1, 900, 65_536, 150_000]), rand.random()
            if choice < 0.5:
                data = rand.randbytes(size)
                assert file.write(data) == model.write(data)
            elif choice < 0.95:
                assert file.read(size) == model.read(size)
            else:
                assert file.truncate() == model.truncate()


def test_keys_as_people_save_them() -> None:
    """A key is read with a line end or a byte order mark, and a message never repeats it."""
    for encoding in ("ascii", "utf-8-sig", "utf-16"):
        assert Key(f"{KEY.text()}\r\n".encode(encoding)) == KEY
    for wrong in ("my password", KEY.text()[4:], KEY.secret.hex()):
        with pytest.raises(InvalidArgument, match="44 characters") as raised:
            Key(wrong)
        assert wrong not in str(raised.value)
