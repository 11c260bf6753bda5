"""The console script `pynori`: find the subcommand, import its module, run it.

The table of subcommands has a line of help for each, so `pynori --help` imports only click. Under the name
`norikv-server` or `Raven.Server`, the program is `pynori serve`.
"""

from __future__ import annotations

import difflib
import importlib
import sys
from pathlib import Path

import click

from pynori import __version__
from pynori.cli import exit_codes
from pynori.cli.repeated_options import refuse_repeated_options

# subcommand -> (module of pynori.cli, line of help), in the order of the help text
VERBS: dict[str, tuple[str, str]] = {
    "serve": ("serve", "Run the server."),
    "import": ("import_rows", "Import a CSV, JSON, Excel or Parquet file, or a RavenDB dump."),
    "export": ("export", "Export a database as JSON lines or as a RavenDB dump."),
    "query": ("query", "Run a query and output a table, JSON, CSV or Parquet."),
    "copy": ("copy", "Copy a database from a folder or a server to a new one."),
    "backup": ("backup", "Back up a database to a folder or an S3 bucket, now or on a schedule."),
    "restore": ("restore", "List backups, or restore one as a new database."),
    "explain": ("explain", "Show the query plan and timings of a query."),
    "cluster": ("cluster", "Show and change the nodes of a cluster."),
    "shard": ("keyvalue_administration", "Show, move, snapshot and restore the shards of the key-value service."),
    "database": ("database", "Show and change databases, and the nodes that hold them."),
    "subscription": ("subscription", "Show and change data subscriptions."),
    "schema": ("schema", "Show and change the schemas of collections, and check stored documents."),
    "compression": ("compression", "Show and change which collections are stored compressed."),
    "kv": ("keyvalue", "Read, write and watch the keys of the key-value service."),
    "etl": ("etl", "Create, test and watch ETL tasks, which feed SQL, Parquet, queues and other databases."),
    "certificate": ("certificate", "Create TLS certificates for a cluster, and manage client certificates."),
    "token": ("token", "Create, list and revoke API tokens."),
    "key": ("key", "Create encryption keys, and change a master key."),
    "alerts": ("alerts", "List the alerts of a cluster, or dismiss some."),
    "top": ("top", "Show the load of a cluster, live."),
    "diagnose": ("diagnose", "Show the slow queries, requests, logs, Raft log and settings of a node."),
    "collect": ("collect", "Write a zip with the state of a cluster, without secrets or documents."),
    "doctor": ("doctor", "Measure this machine, and say what to expect and to change."),
    "checklist": ("checklist", "Check a running cluster against the production checklist."),
    "drill": ("drill", "Start local nodes, inject faults under load, and check the results."),
    "upgrade": ("upgrade", "Bring a data directory or a folder to this version's formats, or say what that takes."),
    "check": ("check", "Verify the files of a closed database."),
    "compact": ("compact", "Reclaim the free space in the files of a closed database."),
    "salvage": ("salvage", "Recover the documents of a database that does not open."),
    "inspect": ("inspect", "Print the contents of a closed database's files."),
    "audit": ("audit", "Verify the audit log of a server."),
    "launcher": ("launcher", "Let RavenDB's embedded packages and test drivers start Pynori."),
    "routes": ("routes", "List the HTTP routes."),
    "options": ("options", "List the settings of the server."),
    "version": ("version", "Print the versions of Pynori, the protocol and Python."),
}
SERVER_LINKS = ("norikv-server", "raven.server")


class Verbs(click.Group):
    """The subcommands of the table. The module of one is imported when it runs, or shows its help."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(VERBS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in VERBS:
            return None
        command: click.Command = importlib.import_module(f"pynori.cli.{VERBS[cmd_name][0]}").command
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args and args[0] not in VERBS:
            near = difflib.get_close_matches(args[0], VERBS, 1)
            hint = f" Did you mean '{near[0]}'?" if near else " See: pynori --help"
            raise click.UsageError(f"unknown subcommand '{args[0]}'.{hint}")
        name, command, words = super().resolve_command(ctx, args)
        if command is not None and name != "serve":  # Of two settings the later one counts, as launchers expect.
            refuse_repeated_options(command, words, ctx)
        return name, command, words

    def invoke(self, ctx: click.Context) -> None:
        """Run a subcommand. If it has succeeded with data that may be incomplete, say so and exit with 8."""
        try:
            super().invoke(ctx)
        except SystemExit as ending:
            if ending.code or exit_codes.DOUBT not in ctx.meta:
                raise
        if exit_codes.DOUBT in ctx.meta:
            from pynori.cli.terminal import end

            end(exit_codes.PARTLY_DONE, ctx.meta[exit_codes.DOUBT])

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        with formatter.section("Subcommands"):
            formatter.write_dl([(verb, sentence) for verb, (_, sentence) in VERBS.items()])


@click.command(cls=Verbs, context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 120})
@click.version_option(__version__, message="pynori %(version)s")
def cli() -> None:
    """Pynori, a distributed document database.

    \b
    pynori serve                                   a server on http://127.0.0.1:8080, with data in ./pynori-data
    pynori serve --sample --RunInMemory=true       a server with example documents, in memory
    pynori import people.csv --database crm --collection People --create
    """


def main() -> None:
    """Entry point of the console script."""
    if Path(sys.argv[0]).name.lower() in SERVER_LINKS:
        sys.argv[1:1] = ["serve"]
    cli(prog_name="pynori")
