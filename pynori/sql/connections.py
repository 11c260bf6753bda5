"""Connections to SQL databases through their optional drivers, the drivers' errors, and quoted names.

Every call blocks. Connections are in autocommit mode: callers execute BEGIN and COMMIT themselves.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from pynori.errors import InvalidArgument, SqlFailed
from pynori.letters import to_lower
from pynori.runtime.system.extras import require_extra
from pynori.sql.addresses import TITLES, Kind, SqlAddress

if TYPE_CHECKING:
    import sqlite3

    import psycopg

CONNECT_TIMEOUT_SECONDS = 15  # as in Npgsql and MySqlConnector
SILENCE_SECONDS = 60  # a PostgreSQL server whose machine acknowledges nothing for this long counts as gone
MYSQL_TIMEOUT_SECONDS = 600  # for one read or write; its protocol has no sign of life during a statement
SQLITE_BUSY_SECONDS = 30


def require_driver(kind: Kind) -> None:
    """Raise BadRequest, with the command that installs it, if the driver for this kind of database is missing."""
    if kind != "sqlite":
        require_extra(kind, TITLES[kind])


def connect(address: SqlAddress, *, own_credentials: bool = False, read_only: bool = False) -> Any:
    """Open a DB-API connection with psycopg, PyMySQL or sqlite3. Only one thread at a time may use it.

    own_credentials: allow PGPASSWORD and ~/.pgpass. This is for the command line. A server must not lend its own
    credentials to its users' tasks.
    read_only: neither create nor change a SQLite file.
    Raises: SqlFailed, or BadRequest if the driver is missing.
    """
    if address.kind == "postgresql":
        return connect_postgresql(address, own_credentials=own_credentials)
    with sql_errors(address, "cannot connect to"):
        return _connect_mysql(address) if address.kind == "mysql" else _connect_sqlite(address, read_only)


def connect_postgresql(address: SqlAddress, *, own_credentials: bool = False, **more: str) -> psycopg.Connection[Any]:
    """As `connect`. `more` are further parameters of libpq."""
    require_driver("postgresql")
    import psycopg

    options = dict(address.options)
    settings = [options.pop("options", "")]
    if search_path := options.pop("search_path", ""):
        settings.append("-c search_path=" + search_path.replace("\\", "\\\\").replace(" ", "\\ "))
    if seconds := options.pop("command_timeout", ""):
        settings.append(f"-c statement_timeout={seconds}s")
    for name in ("channel_binding", "gssencmode", "sslnegotiation"):
        if name in options:
            options[name] = to_lower(options[name])
    named = {"host": address.host, "port": address.port, "dbname": address.database, "user": address.user}
    named |= {"password": address.password, "options": " ".join(settings).strip()}
    parameters: dict[str, Any] = {
        "application_name": "pynori",
        "connect_timeout": CONNECT_TIMEOUT_SECONDS,
        "keepalives_idle": SILENCE_SECONDS // 2,
        "keepalives_interval": SILENCE_SECONDS // 6,
        "keepalives_count": 3,
        "tcp_user_timeout": SILENCE_SECONDS * 1000,
        **({} if own_credentials else {"host": "localhost", "password": "", "passfile": f"{os.devnull}/none"}),
        **{name: value for name, value in named.items() if value},
        **options,
        **more,
    }
    with sql_errors(address, "cannot connect to"):
        return psycopg.connect(autocommit=True, client_encoding="UTF8", **parameters)


def driver_error(kind: Kind) -> type[Exception]:
    """The base class of a driver's errors."""
    require_driver(kind)
    if kind == "postgresql":
        import psycopg

        return psycopg.Error
    if kind == "mysql":
        import pymysql

        error_class: type[Exception] = pymysql.MySQLError
        return error_class
    import sqlite3

    return sqlite3.Error


def describe(error: BaseException, address: SqlAddress) -> str:
    """A driver's error as one line, without passwords."""
    is_numbered = len(error.args) == 2 and isinstance(error.args[0], int)  # PyMySQL, and the system
    return address.hide(" ".join(str(error.args[1] if is_numbered else error).split()) or type(error).__name__)


@contextlib.contextmanager
def sql_errors(address: SqlAddress, doing: str = "error from") -> Iterator[None]:
    """Turns a driver's errors into SqlFailed: "cannot connect to postgresql://app@db/shop: ..."."""
    caught = driver_error(address.kind)
    try:
        yield
    except (caught, OSError) as error:
        raise SqlFailed(f"{doing} {address}: {describe(error, address)}") from None


def quote_name(kind: Kind, *parts: str) -> str:
    """A name, or a schema and a name, as SQL. In a statement with `%s` parameters, double each `%` of the result."""
    if not all(parts) or any("\0" in part for part in parts):
        raise InvalidArgument(f"a SQL name must not be empty or contain a NUL character, got {'.'.join(parts)!r}")
    mark = '"' if kind == "postgresql" else "`"  # SQLite reads an unknown name in double quotes as a string
    return ".".join(mark + part.replace(mark, mark * 2) + mark for part in parts)


def _connect_mysql(address: SqlAddress) -> Any:
    import pymysql

    options = address.options
    is_socket = address.host.startswith("/")
    timeout_seconds = int(options.get("command_timeout", MYSQL_TIMEOUT_SECONDS)) or None
    return pymysql.connect(
        host="localhost" if is_socket else address.host or "localhost",
        unix_socket=address.host if is_socket else None,
        port=int(address.port or 3306),
        user=address.user or None,
        password=address.password.encode(),  # a string would be sent as Latin-1
        database=address.database or None,
        charset="utf8mb4",
        autocommit=True,
        connect_timeout=int(options.get("connect_timeout", 0)) or CONNECT_TIMEOUT_SECONDS,
        read_timeout=timeout_seconds,
        write_timeout=timeout_seconds,
        program_name=options.get("application_name", "pynori"),
        **_mysql_tls(options),
    )


def _mysql_tls(options: dict[str, str]) -> dict[str, Any]:
    """Return PyMySQL's arguments for TLS. Without any it prefers TLS, and with a context it requires TLS."""
    import ssl

    from pynori.runtime.net.client_context import create_client_context

    mode = options.get("sslmode", "verify-ca" if "sslrootcert" in options else "prefer")
    if mode == "disable":
        return {"ssl_disabled": True}
    if mode in ("allow", "prefer") and "sslcert" not in options:
        return {}
    context = create_client_context(options.get("sslrootcert"))
    context.check_hostname = mode == "verify-full"
    if not mode.startswith("verify"):
        context.verify_mode = ssl.CERT_NONE
    if "sslcert" in options:
        context.load_cert_chain(options["sslcert"], options.get("sslkey"), options.get("sslpassword", ""))
    return {"ssl": context}


def _connect_sqlite(address: SqlAddress, read_only: bool) -> sqlite3.Connection:
    import sqlite3

    connection = sqlite3.connect(
        f"file:{quote(os.fsencode(os.path.abspath(address.database)))}?mode={'ro' if read_only else 'rwc'}",
        uri=True,
        timeout=int(address.options.get("command_timeout", SQLITE_BUSY_SECONDS)),
        isolation_level=None,
        check_same_thread=False,
    )
    if address.options.get("foreign_keys", "").lower() in ("true", "1", "on", "yes"):
        connection.execute("PRAGMA foreign_keys = ON")
    return connection
