"""The cells of a result in CSV."""

from pynori.queries.results.tables import rows_of


def test_two_values_with_one_path_get_a_column_each():
    (cells,) = rows_of([b'{"a.b":1,"a":{"b":2}}'], [])
    assert cells == {"a\\.b": b"1", "a.b": b"2"}


def test_a_property_named_like_the_id_does_not_replace_it():
    other, same = rows_of([b'{"@id":"%b","@metadata":{"@id":"a/1"}}' % id for id in (b"urn:x", b"a/1")], [])
    assert other == {"@id": b'"a/1"', "\\@id": b'"urn:x"'}
    assert same == {"@id": b'"a/1"', "\\@id": b'"a/1"'}


def test_a_projection_sets_the_column_of_the_id():
    (cells,) = rows_of([b'{"@id":7,"@metadata":{"@id":"a/1","@projection":true}}'], [])
    assert cells == {"@id": b"7"}
