"""The parts of merged groups, beside a plain dict."""

import random

from pynori.indexes.kept_parts import KeptParts


def test_rows_follow_the_ids_of_their_parts_through_any_replacements():
    generator = random.Random(1)
    kept = KeptParts()
    parts = {}
    groups = {}
    for _ in range(2_000):
        id = generator.choice("abcdefg")
        rows = [generator.randbytes(generator.randrange(9)) for _ in range(generator.randint(1, 3))]
        parts[id] = generator.choice([None, (b"x", rows), (b"yy", rows)])
        kept.replace(id, parts[id])
        groups.update((key, kept.take_rows(key)) for key in kept.changed_keys)
        kept.changed_keys.clear()
        ordered = [(part[0], row) for _, part in sorted(parts.items()) if part for row in part[1]]
        for key, pairs in groups.items():
            assert pairs == [pair for pair in ordered if pair[0] == key]
    for id in parts:
        kept.replace(id, None)
    assert not any(map(kept.take_rows, kept.changed_keys))
    assert (kept.group_count, kept.size_bytes) == (0, 0)
