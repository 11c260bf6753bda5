"""Work that is done in steps has the result of the same work done at once."""

import msgspec
import pytest

from pynori.limits import GIL_STEP_ITEMS
from pynori.runtime.scheduling import gil


@pytest.mark.parametrize("count", [0, 1, GIL_STEP_ITEMS - 1, GIL_STEP_ITEMS, GIL_STEP_ITEMS + 1, 2 * GIL_STEP_ITEMS])
def test_an_array_is_encoded_alike_in_any_number_of_steps(count: int) -> None:
    items = [{"number": number} for number in range(count)]
    assert gil.encoded(items) == msgspec.json.encode(items)
    assert gil.encoded(iter(items)) == msgspec.json.encode(items)
