"""An ETL task of a walkthrough, which copies one field of each document into a SQLite file that all nodes share."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from typing import Any

from tests.walk.stage import Stage


class Report:
    def __init__(self, stage: Stage, database: str, field: str, *options: str) -> None:
        """options: of `pynori etl create`."""
        self._path, script = stage.backups.with_name("report.db"), stage.backups.with_name("report.js")
        script.write_text(f"loadToreport({{ value: this.{field} }})")
        self._execute("CREATE TABLE report (id text PRIMARY KEY, value)")
        words = ("--to", f"sqlite:///{self._path}", "--script", script, *options)
        stage.command(1, "etl", "create", f"{stage.url(1)}/{database}", "report", *words)

    def rows(self) -> dict[str, Any]:
        return dict(self._execute("SELECT id, value FROM report"))

    def _execute(self, statement: str) -> list[Any]:
        with closing(sqlite3.connect(self._path, timeout=30)) as connection:
            return connection.execute(statement).fetchall()
