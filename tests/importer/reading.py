"""Bytes read as an import reads them, without a database."""

import io
import json
from contextlib import closing
from dataclasses import dataclass, field
from typing import Any

from pynori.importer.documents import DocumentMaker, Rejected
from pynori.importer.options import ImportOptions
from pynori.importer.reader import open_reader
from pynori.importer.rows import EMPTY, BrokenFile
from pynori.importer.source import Source


@dataclass
class Result:
    documents: list[dict[str, Any]] = field(default_factory=list)  # without @metadata
    ids: list[str] = field(default_factory=list)
    rejected: dict[int, str] = field(default_factory=dict)  # the reason, by line
    notes: str = ""


def read(content: str | bytes, name: str = "", **options: Any) -> Result:
    """Raises: BrokenFile."""
    result = Result()
    with closing(Source(io.BytesIO(content.encode() if isinstance(content, str) else content), name)) as source:
        reader = open_reader(source, ImportOptions("Rows", **options))
        reader.survey(lambda: None)
        if doubt := reader.doubt():
            raise BrokenFile(doubt)
        maker = DocumentMaker(reader.options)
        for row in reader.rows(last=True):
            try:
                id, body = maker.make(row)
            except Rejected as error:
                if row.reason != EMPTY:
                    result.rejected[row.line] = str(error)
                continue
            result.ids.append(id)
            result.documents.append({key: value for key, value in json.loads(body).items() if key != "@metadata"})
        result.notes = "\n".join(reader.notes() + maker.notes())
    return result
