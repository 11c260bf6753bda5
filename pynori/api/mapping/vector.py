"""The field type `Vector[384]`, for embeddings.

`Vector` is only an annotation. The value of such a field is a NumPy array of float32, and is stored as the Base64 of
its bytes. NumPy is imported when the first vector is read or written.
"""

from __future__ import annotations

from binascii import a2b_base64, b2a_base64
from functools import cache
from typing import TYPE_CHECKING, Any, ClassVar, TypeAlias, TypeVar, get_args

if TYPE_CHECKING:
    import numpy

    Size = TypeVar("Size", bound=int)
    # `Vector` for type checkers. With `Any`, a field accepts a list, and its uses are still checked as an array's.
    VectorArray: TypeAlias = numpy.ndarray[tuple[Size], numpy.dtype[numpy.float32]] | Any


class Vector:
    """The type of a field that holds an embedding: `embedding: pynori.Vector[384]`.

    The field accepts a NumPy array or a list of that many finite numbers, is stored compactly as bytes, and is read as
    a float32 array. Once a collection has used the class, its objects can be compared with `==`.
    Type checkers need the spelling `Vector[Literal[384]]`.
    """

    dimensions: ClassVar[int | None] = None

    def __class_getitem__(cls, size: Any) -> type[Vector]:
        (dimensions,) = get_args(size) or (size,)
        if dimensions is int:
            return Vector
        if type(dimensions) is not int or dimensions < 1:
            raise TypeError(f"the size of a Vector must be a positive integer, got {size!r}")
        return _sized(dimensions)

    @classmethod
    def __get_pydantic_core_schema__(cls, source: Any, handler: Any) -> Any:
        from pydantic_core import core_schema

        as_list = core_schema.plain_serializer_function_ser_schema(lambda value: value.tolist(), when_used="json")
        return core_schema.no_info_plain_validator_function(
            lambda value: as_vector(value, cls.dimensions), serialization=as_list
        )

    @classmethod
    def __get_pydantic_json_schema__(cls, schema: Any, handler: Any) -> dict[str, Any]:
        sizes = {"minItems": cls.dimensions, "maxItems": cls.dimensions} if cls.dimensions else {}
        return {"type": "array", "items": {"type": "number"}, **sizes}


@cache
def _sized(dimensions: int) -> type[Vector]:
    return type(f"Vector[{dimensions}]", (Vector,), {"dimensions": dimensions})


def as_vector(value: Any, dimensions: int | None) -> Any:
    """Convert a sequence of numbers, or a vector's stored form, to a float32 array.

    Raises ValueError unless it has `dimensions` finite numbers. If `dimensions` is None, any size but 0 is accepted.
    """
    import numpy

    if isinstance(value, dict) and "@vector" in value:
        value = value["@vector"]
    if isinstance(value, str | bytes):
        data = a2b_base64(value, strict_mode=True) if isinstance(value, str) else value
        array = numpy.frombuffer(bytearray(data), "<f4")
    elif (array := numpy.asarray(value)).dtype.kind not in "fiu":
        raise ValueError(f"a vector must consist of numbers, got {value!r:.60}")
    elif array.dtype != "<f4":
        with numpy.errstate(over="ignore"):
            array = array.astype("<f4")
    if array.ndim != 1 or not array.size or dimensions not in (None, array.size):
        raise ValueError(f"a vector must have the shape ({dimensions or 'n'},), got {array.shape}")
    if not numpy.isfinite(array).all():
        raise ValueError("a vector must consist of finite float32 numbers, got NaN or infinity")
    return array


def vector_text(value: Any, dimensions: int | None) -> str:
    """Return the stored form of a vector, which is its bytes in Base64. Raises ValueError."""
    return b2a_base64(as_vector(value, dimensions).tobytes(), newline=False).decode()
