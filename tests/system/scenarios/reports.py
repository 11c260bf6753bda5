"""An ETL task of a scenario, which copies one field of each document into a SQLite file that all nodes share."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from typing import Any

from tests.system.scenarios.scenario import Scenario


class Report:
    """Creates the ETL task and its target table. `options` are further options of `pynori etl create`."""

    def __init__(self, scenario: Scenario, database: str, field: str, *options: str) -> None:
        self._path = scenario.backups.with_name("report.db")
        self._execute("CREATE TABLE report (id text PRIMARY KEY, value)")
        script = scenario.backups.with_name("report.js")
        script.write_text(f"loadToreport({{ value: this.{field} }})")
        arguments = ("--to", f"sqlite:///{self._path}", "--script", script, *options)
        scenario.command(1, "etl", "create", f"{scenario.url(1)}/{database}", "report", *arguments)

    def rows(self) -> dict[str, Any]:
        """Return the values that the task has written so far, by document id."""
        return dict(self._execute("SELECT id, value FROM report"))

    def _execute(self, statement: str) -> list[Any]:
        with closing(sqlite3.connect(self._path, timeout=30)) as connection:
            return connection.execute(statement).fetchall()
