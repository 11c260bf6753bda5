"""Tells a load which embedded rows each document has, so that it removes only the items whose rows are gone.

A root row is read together with its *census*: the places of all rows that are embedded in it. One statement reads both,
so the census needs no state, and no index on the join columns.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress

import msgspec

from pynori.cdc.catalog import SourceChanged
from pynori.cdc.mapping import Census, MappedTable, RowFailed, sql_names

# A table that was rewritten after the snapshot looks empty in it. `relfilenode` is read from the snapshot, while
# pg_relation_filenode() returns the current value.
_REWRITTEN = "SELECT FROM pg_class WHERE oid IN ({}) AND relfilenode <> COALESCE(pg_relation_filenode(oid), 0)"
_decode_rows = msgspec.json.Decoder(list[list[str]]).decode


def rewritten(table: MappedTable) -> str:
    """Return the SQL condition that the snapshot cannot see the rows of a table."""
    return f"EXISTS ({_REWRITTEN.format(', '.join(str(member.oid) for member in table.source.members))})"


def select_with_census(root: MappedTable, condition_of: Callable[[MappedTable], str]) -> str:
    """Return the statement that reads root rows in the order of their keys, with one more column per embedded table."""
    root_keys = [f"root.{sql_names([column])}" for column in root.places[0]]
    columns, joins = ["root.*"], []
    for number, table in enumerate(_embedded(root)):
        keys = [f"{key} AS key{index}" for index, key in enumerate(map(_loosely, table.compared(0)))]
        names = [sql_names([column]) for column in table.place_columns]
        printed = ", ".join(f"format('%s', {name})" for name in names)  # A cast to text prints some types differently.
        condition = " AND ".join([condition_of(table), *(f"{name} IS NOT NULL" for name in names)])
        groups = ", ".join(str(index + 1) for index in range(len(keys)))
        matches = (f"embedded{number}.key{index} = {key}" for index, key in enumerate(map(_loosely, root_keys)))
        joins.append(
            f"LEFT JOIN (SELECT {', '.join(keys)}, json_agg(ARRAY[{printed}]) AS places FROM {table.source.sql_name} "
            f"WHERE {condition} GROUP BY {groups}) embedded{number} ON {' AND '.join(matches)}"
        )
        columns.append(f"CASE WHEN NOT {rewritten(table)} THEN COALESCE(embedded{number}.places, '[]') END")
    rows = root.select(root.read_columns, condition_of(root))
    return f"SELECT {', '.join(columns)} FROM ({rows}) root {' '.join(joins)} ORDER BY {', '.join(root_keys)}"


def census_of(root: MappedTable, cells: Sequence[str | None]) -> Census:
    """Decode the columns that `select_with_census` has added to a row. Raises: SourceChanged."""
    census: Census = {}
    for table, cell in zip(_embedded(root), cells, strict=True):
        if cell is None:
            raise SourceChanged
        census[table] = []
        for row in _decode_rows(cell):
            with suppress(RowFailed):  # The load of its own table reports that.
                if (keys := table.keys(dict(zip(table.place_columns, row, strict=True)))) is not None:
                    census[table].append(keys)
    return census


def _embedded(root: MappedTable) -> list[MappedTable]:
    return list(root.walk())[1:]


def _loosely(expression: str) -> str:
    """Return a part of a key as text that is equal for all its spellings, such as 7 and 7.0, whatever its type.

    It is also equal for a few different keys, such as 7 and 70. `Assembly` tells those apart.
    """
    return f"""rtrim(lower(format('%s', {expression}) COLLATE "default"), ' .:0')"""
