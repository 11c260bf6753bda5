"""The collections that a JavaScript index follows include every one that its `load` calls can name."""

import pytest

from pynori.indexes.maps import _loaded_by_scripts


@pytest.mark.parametrize(
    ("call", "collections"),
    [
        ("load(o.s, 'Ss')", {"ss"}),
        ("load('s/' + o.n / 2, 'Ss')", {"ss"}),
        ("load(`s/${f(o.n, 1)}`, 'Ss')", {"ss"}),
        ("load(load(o.r, 'Rs').to, 'Ss')", {"rs", "ss"}),
        ("load(o.s.replace(')', '_'), 'Ss')", {"ss"}),
        ("load(o.s.replace(/[ )]/g, '-'), 'Ss')", {"ss"}),
        (r"load(o.s.replace(/\)$/, '_'), 'Ss')", {"ss"}),
        ("load(\n  // o.old, 'Old')\n  o.s, 'Ss')", {"ss"}),
        ("load(o.s /* the order's */, 'Ss')", {"ss"}),
        ("load(o.s // , 'Old'\n)", {None}),
        ("load(o.s /* , 'Old') */)", {None}),
        ("load(o.s.replace('x', 'y'))", {None}),
        ("load(o.a ? /\\), 'Old')/.source : o.s)", {None}),
    ],
)
def test_the_collection_of_a_load(call, collections):
    assert _loaded_by_scripts([call]) == collections | {"@empty"}
