"""The reader of scans needs neither HTTP's framing nor an end mark to notice a cut."""

import json

import pytest

from pynori import errors
from pynori.client.streams import streamed_results

DOCUMENTS = [{"Results": [{"a": '"]}\\'}, {}]}, {"é": "},{"}, {}]


def read(stream: bytes, piece_size: int) -> list[object]:
    pieces = (stream[start : start + piece_size] for start in range(0, len(stream), piece_size))
    return [json.loads(bytes(result)) for result in streamed_results(pieces)]


@pytest.mark.parametrize("piece_size", [1, 7, 1_000])
@pytest.mark.parametrize("documents", [DOCUMENTS, []])
@pytest.mark.parametrize("indent", [None, 1])
def test_no_part_of_a_stream_passes_for_the_whole(documents: list[object], piece_size: int, indent: int | None) -> None:
    members = {"IndexName": 'a["Results":[', "TotalResults": 3, "Results": documents}
    stream = json.dumps(members, ensure_ascii=False, indent=indent).encode()
    assert read(stream, piece_size) == documents
    for size in range(len(stream)):
        with pytest.raises(errors.NodesNotReachable):
            read(stream[:size], piece_size)


def test_an_error_at_the_end_of_a_stream_is_raised() -> None:
    with pytest.raises(errors.OperationFailed, match="too hot"):
        read(b'{"Results":[{}],"Error":"too hot"}', 5)
