"""Seeded damage to bytes, for tests of what reads certificates and handshakes."""

from random import Random


def damaged(data: bytes, rand: Random) -> bytes:
    """`data` with one flipped bit, replaced byte, cut, hole or insertion."""
    at = rand.randrange(len(data))
    rests = (
        bytes([data[at] ^ 1 << rand.randrange(8)]) + data[at + 1 :],
        bytes([rand.choice([0, 0x7F, 0x80, 0xFF])]) + data[at + 1 :],
        b"",
        data[at + rand.randint(1, 40) :],
        rand.randbytes(rand.randint(1, 40)) + data[at:],
    )
    return data[:at] + rand.choices(rests, (4, 3, 1, 1, 1))[0]
