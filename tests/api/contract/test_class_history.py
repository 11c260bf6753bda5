"""A collection agrees with a plain model while its class changes, wherever it is stored."""

import zlib

from tests.api.class_history import History


def test_a_changing_class_agrees_with_its_model(db, request):
    seed = zlib.crc32(request.node.name.encode())
    print("seed", seed)
    History(db, seed).run(40)
