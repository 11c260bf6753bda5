"""The cells of a result in CSV."""

from pynori.queries.results.tables import rows_of


def test_two_values_with_one_path_get_a_column_each():
    (cells,) = rows_of([b'{"a.b":1,"a":{"b":2}}'], [])
    assert cells == {"a.b": b"1", "a.b (2)": b"2"}
