"""Guesses the separator and the quotes of CSV text.

A sample is parsed with each candidate separator. The best one yields a header and rows of the same width, and leaves no
other separators in the cells. If two are equally good, the user is asked.
"""

from __future__ import annotations

import re
from dataclasses import replace
from itertools import islice

from pynori import limits
from pynori.documents.export.csv_cells import is_marked
from pynori.importer.options import ImportOptions
from pynori.importer.rows import BrokenFile, excerpt
from pynori.importer.tables.heading import Heading, find_heading
from pynori.importer.tables.records import Dialect, Record, read_records

_SEPARATORS = ",;\t|"
_DECLARATION = re.compile(r'"?sep=([^"\'\r\n])"?[,;\t ]*[\r\n]', re.IGNORECASE)  # Excel's first line
_SINGLE_QUOTED = re.compile(r"(?:'[^'\r\n]*'[,;\t|] ?)+'[^'\r\n]*'[\r\n]")
# A separator that is unlikely to be part of a value. In prose a space follows a comma, and in a number digits do.
_STRAY = re.compile(r'[\t|"]|;(?! )|(?<![0-9]),(?! )|,(?![ 0-9])')


def guess_dialect(sample: str, options: ImportOptions) -> tuple[Dialect, Heading, int]:
    """The dialect, the heading, and the first line that may hold a record. Raises: BrokenFile, with a question."""
    declared = _DECLARATION.match(sample)
    first_line = options.heading_line or (2 if declared else 1)
    quote = options.quote
    if quote is None:
        quote = "'" if _SINGLE_QUOTED.match(sample) else '"'
    ranked = []
    candidates = options.separator or (declared[1] if declared else _SEPARATORS)
    for separator in candidates:
        dialect = Dialect(separator, quote)
        records = list(islice(read_records([sample], dialect, first_line), limits.IMPORT_SAMPLE_ROWS))
        heading = find_heading(records, options.heading_line)
        trim = _is_spaced(heading, records, separator) if options.trim is None else options.trim
        ranked.append((_rank(heading, records), replace(dialect, trim=trim), heading))
    ranked.sort(key=lambda candidate: candidate[0], reverse=True)
    rank, dialect, heading = ranked[0]
    if len(heading.cells) > 1 and len(ranked) > 1 and ranked[1][0] == rank:
        raise BrokenFile(
            f"line {heading.line or 1} and the rows can be split at {excerpt(dialect.separator)} as well as at "
            f"{excerpt(ranked[1][1].separator)}. Choose one with --separator."
        )
    return dialect, heading, first_line


def _rank(heading: Heading, records: list[Record]) -> tuple[bool, bool, bool, int, int]:
    """Return a sort key for a candidate separator, where higher is better.

    Its parts are, in order: the header is that of an export; there are several columns; most rows have the header's
    width; the header contains no other separator; and many rows fit while few contain another separator.
    """
    if len(heading.cells) < 2:
        return is_marked(heading.cells), False, False, 0, 0
    rows = [record for record in records if record.line >= heading.line]
    unquoted = [record for record in rows if '"' not in record.text]
    strays = sum(any(map(_STRAY.search, record.cells)) for record in unquoted)
    header_has_stray = any(map(_STRAY.search, heading.cells))
    return (
        is_marked(heading.cells),
        True,
        2 * heading.support > len(rows),
        -header_has_stray,
        2 * heading.support - strays,
    )


def _is_spaced(heading: Heading, records: list[Record], separator: str) -> bool:
    """Whether the table is typed with spaces beside its separators: in the heading, or in all of its rows."""
    rows = [row for row in records if row.line >= heading.line and len(row.cells) > 1]

    def is_spaced(record: Record) -> bool:
        parts = record.text.strip(separator).split(separator)
        return len(parts) > 1 and all(part.startswith(" ") or not part for part in parts[1:])

    return bool(rows) and (is_spaced(rows[0]) or (len(rows) > 2 and all(map(is_spaced, rows[1:]))))
