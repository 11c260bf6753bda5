"""The codec reads and writes what Google's protobuf does, and the classes equal the shipped `.proto` file."""

import random
from collections.abc import Sequence
from typing import Annotated

import pytest
from google.protobuf import descriptor_pb2, descriptor_pool
from google.protobuf.descriptor import Descriptor
from google.protobuf.message import DecodeError

from pynori.rpc import health, messages, methods, reflection
from pynori.rpc.schema import Message, Method, Type, fields_of, schema_of
from tests.rpc import generated

METHODS = [each for each in vars(methods).values() if isinstance(each, Method)]
CLASSES = [each for each in vars(messages).values() if isinstance(each, type) and each.__module__ == messages.__name__]
UNKNOWN = (
    b"\xf8\x07\x05",
    b"\xf9\x0712345678",
    b"\xfa\x07\x02ab",
    b"\xfd\x071234",
    b"\xfb\x07\x08\x01\x13\x14\xfc\x07",
)


def assert_same_fields(message: type[Message], described: Descriptor) -> None:
    theirs = {field.name: (field.number, field.type, field.is_repeated) for field in described.fields}
    assert {field.name: (field.number, field.type, field.is_repeated) for field in fields_of(message)} == theirs
    assert message.__name__ == described.name
    for field in fields_of(message):
        their_field = described.fields_by_name[field.name]
        if field.type == Type.MESSAGE:
            assert_same_fields(field.target, their_field.message_type)
        elif field.type == Type.ENUM:
            values = {value.name: value.number for value in their_field.enum_type.values}
            assert {value.name: value.value for value in field.target} == values


def test_reflection_tells_what_protoc_makes_of_the_shipped_file() -> None:
    stored = descriptor_pb2.FileDescriptorProto.FromString(reflection.described_files()["norikv.proto"].descriptor)
    compiled = generated.descriptor()
    assert list(stored.service) == list(compiled.service), "run ci/descriptors"
    assert list(stored.message_type) == list(compiled.message_type), "run ci/descriptors"


def test_the_methods_and_classes_equal_the_descriptors() -> None:
    files = reflection.described_files().values()
    pool = descriptor_pool.DescriptorPool()
    services = [
        service for file in files for service in pool.AddSerializedFile(file.descriptor).services_by_name.values()
    ]
    described = {f"/{service.full_name}/{method.name}": method for service in services for method in service.methods}
    symbols = {symbol for file in files for symbol in file.symbols.split()}
    for method in [*METHODS, health.CHECK, health.LIST, health.WATCH, reflection.V1, reflection.V1ALPHA]:
        theirs = described.pop(f"/{method.service}/{method.name}")
        assert (method.streams_requests, method.streams_responses) == (theirs.client_streaming, theirs.server_streaming)
        assert_same_fields(method.request, theirs.input_type)
        assert_same_fields(method.response, theirs.output_type)
        assert {method.service, theirs.full_name, theirs.input_type.full_name} <= symbols
    assert not described


def draw(dice: random.Random, kind: type[Message]) -> Message:
    def value(field):
        if field.type == Type.MESSAGE:
            return draw(dice, field.target)
        return {
            Type.UINT64: dice.getrandbits(dice.choice((0, 7, 8, 63, 64))),
            Type.UINT32: dice.getrandbits(dice.choice((0, 7, 32))),
            Type.BOOL: dice.random() < 0.5,
            Type.STRING: "aß日\0😀"[: dice.randrange(6)],
            Type.BYTES: dice.randbytes(dice.choice((0, 1, 127, 128, 300))),
        }[field.type]

    chosen = [field for field in fields_of(kind) if dice.random() < 0.8 and field.name != "meta"]
    values = [[value(each) for _ in range(dice.randrange(3))] if each.is_repeated else value(each) for each in chosen]
    return kind(**{each.name: its for each, its in zip(chosen, values, strict=True)})


def read_by_both(kind: type[Message], data: bytes) -> tuple[bytes | None, bytes | None]:
    """Each one's canonical bytes for what it has read; None: it refuses."""
    try:
        ours = schema_of(kind).encode(schema_of(kind).decode(data))
    except ValueError:
        ours = None
    try:
        message = getattr(generated.messages(), kind.__name__).FromString(data)
    except DecodeError:
        return ours, None
    message.DiscardUnknownFields()
    return ours, message.SerializeToString()


@pytest.mark.parametrize("seed", range(3))
def test_random_messages_equal_protobuf(seed: int) -> None:
    """Also when they are concatenated, which repeats and reorders fields, and when they have unknown fields."""
    dice = random.Random(seed)
    for kind in CLASSES * 8:
        first, second = (schema_of(kind).encode(draw(dice, kind)) for _ in range(2))
        assert read_by_both(kind, first) == (first, first)
        ours, theirs = read_by_both(kind, dice.choice(UNKNOWN) + first + dice.choice(UNKNOWN) + second)
        assert ours == theirs is not None


@pytest.mark.parametrize("seed", range(3))
def test_damaged_messages_are_read_as_protobuf_does_or_refused(seed: int) -> None:
    dice, refused = random.Random(seed), 0
    for kind in [each for each in CLASSES if "meta" not in each.__struct_fields__] * 40:
        data = bytearray(schema_of(kind).encode(draw(dice, kind)) + dice.choice(UNKNOWN))
        for _ in range(dice.randint(1, 3)):
            at = dice.randrange(len(data) + 1)
            data[at : at + dice.randrange(3)] = dice.randbytes(dice.randrange(3))
        ours, theirs = read_by_both(kind, bytes(data))
        refused += ours is None
        assert ours == theirs or None in (ours, theirs), (kind, bytes(data))
    assert refused > 100


class Numbers(Message):
    values: Annotated[Sequence[int], 1, Type.INT32] = ()


def test_repeated_numbers_are_packed_or_single() -> None:
    schema = schema_of(Numbers)
    packed = schema.encode(Numbers([1, 300, -1]))
    assert packed == b"\x0a\x0d\x01\xac\x02" + b"\xff" * 9 + b"\x01"
    assert schema.decode(b"\x08\x07" + packed + b"\x08\x09").values == [7, 1, 300, -1, 9]


@pytest.mark.parametrize(
    ("data", "cause"),
    [
        (b"\x0a\x05a", "longer than the rest"),
        (b"\x0a" + b"\xff" * 9 + b"\x01", "longer than the rest"),
        (b"\x18" + b"\x80" * 10 + b"\x01", "more than 10 bytes"),
        (b"\x00\x00", "invalid number"),
        (b"\x0f", "wire type 7"),
        (b"\x12\x01\xff", "consistency is not valid UTF-8"),
        (b"\x1b" * 100, "nested more than"),
        (b"\x0a\x00" * 500_001, "more than 500000 items"),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_invalid_bytes_name_their_cause(data: bytes, cause: str) -> None:
    with pytest.raises(ValueError, match=cause):
        schema_of(messages.BatchGetRequest).decode(data)


@pytest.mark.parametrize(
    "wrong", [{"key": "a"}, {"key": 5}, {"ttl_ms": -1}, {"ttl_ms": 2**64}, {"idempotency_key": b"a"}]
)
def test_values_of_another_type_are_not_written(wrong: dict) -> None:
    with pytest.raises((TypeError, OverflowError)):
        schema_of(messages.PutRequest).encode(messages.PutRequest(**wrong))
