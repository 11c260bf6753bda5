"""An ETL task of a scenario, which copies one field of each document into a SQLite file that all nodes share."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from typing import Any

from tests.system.scenarios.scenario import Scenario


class Report:
    def __init__(self, scenario: Scenario, database: str, field: str, *options: str) -> None:
        """options: of `pynori etl create`."""
        self._path, script = scenario.backups.with_name("report.db"), scenario.backups.with_name("report.js")
        script.write_text(f"loadToreport({{ value: this.{field} }})")
        self._execute("CREATE TABLE report (id text PRIMARY KEY, value)")
        words = ("--to", f"sqlite:///{self._path}", "--script", script, *options)
        scenario.command(1, "etl", "create", f"{scenario.url(1)}/{database}", "report", *words)

    def rows(self) -> dict[str, Any]:
        return dict(self._execute("SELECT id, value FROM report"))

    def _execute(self, statement: str) -> list[Any]:
        with closing(sqlite3.connect(self._path, timeout=30)) as connection:
            return connection.execute(statement).fetchall()
