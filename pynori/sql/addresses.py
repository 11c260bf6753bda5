"""Connection strings of SQL databases, as ADO.NET writes them or as URLs.

    parse_address("Host=db;Database=shop;Username=app;Password='a;b'", "Npgsql")
    parse_address("postgresql://app:a%3Bb@db/shop")                                 the same address

An address opens nothing; `connections.py` does. Neither its `str`, its `repr` nor an error of this file has a password.
An option that is not known is refused, since it may be a misspelt demand for TLS.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from typing import Literal
from urllib.parse import unquote

from pynori.errors import InvalidArgument
from pynori.letters import to_lower

# In a SQL connection string that a backup has emptied: the digest by which its database is recognized.
TARGET_DIGEST = "TargetDigest"
Kind = Literal["postgresql", "mysql", "sqlite"]
TITLES: dict[Kind, str] = {"postgresql": "PostgreSQL", "mysql": "MySQL", "sqlite": "SQLite"}
HIDDEN = "*****"
FACTORIES: dict[str, Kind] = {
    "npgsql": "postgresql",
    **dict.fromkeys(("mysql.data.mysqlclient", "mysqlconnector.mysqlconnectorfactory", "mysqlconnector"), "mysql"),
    **dict.fromkeys(("microsoft.data.sqlite", "system.data.sqlite"), "sqlite"),
}
SCHEMES: dict[str, Kind] = {
    "postgresql": "postgresql", "postgres": "postgresql", "mysql": "mysql", "mariadb": "mysql",
    "sqlite": "sqlite", "sqlite3": "sqlite",
}  # fmt: skip
SSL_MODES = {
    "disable": "disable", "disabled": "disable", "none": "disable", "allow": "allow", "prefer": "prefer",
    "preferred": "prefer", "require": "require", "required": "require", "verifyca": "verify-ca",
    "verifyfull": "verify-full", "verifyidentity": "verify-full",
}  # fmt: skip
FILE_OPTIONS = ("sslrootcert", "sslcert", "sslkey", "sslcrl", "passfile")

# Maps each option's name (libpq's, where it has one) to its accepted spellings, without spaces, hyphens and
# underscores.
_SERVER_OPTIONS = {
    "host": "host hostname server datasource address addr networkaddress unixsocket",
    "port": "port",
    "database": "database db dbname initialcatalog",
    "user": "user username userid uid",
    "password": "password pwd psw",
    "connect_timeout": "timeout connecttimeout connectiontimeout",
    "command_timeout": "commandtimeout defaultcommandtimeout",
    "application_name": "applicationname",
    "sslmode": "sslmode",
    "sslrootcert": "sslrootcert rootcertificate sslca cacertificatefile",
    "sslcert": "sslcert sslcertificate",
    "sslkey": "sslkey",
    "sslpassword": "sslpassword",
}
_OPTIONS: dict[Kind, dict[str, str]] = {
    "postgresql": _SERVER_OPTIONS
    | {
        "search_path": "searchpath currentschema",
        "options": "options",
        "passfile": "passfile",
        "sslcrl": "sslcrl",
        "sslnegotiation": "sslnegotiation",
        "channel_binding": "channelbinding",
        "gssencmode": "gssencmode gssencryptionmode",
        "target_session_attrs": "targetsessionattrs targetsessionattributes",
    },
    "mysql": _SERVER_OPTIONS,
    "sqlite": {
        "database": "datasource filename",
        "command_timeout": "defaulttimeout commandtimeout timeout",
        "foreign_keys": "foreignkeys",
    },
}
# These tune another driver, and change neither where the data goes nor how it is protected.
_IGNORED = re.compile(
    r".*pool.*|connection(idle|pruning)\w+|connection(lifetime|reset)|(tcp)?keepalives?\w*|enlist|autoenlist"
    r"|multiplexing|includeerrordetail|logparameters|persistsecurityinfo|trustservercertificate|noresetonclose"
    r"|maxautoprepare|autoprepareminusages|(read|write)buffersize|cancellationtimeout|servercompatibilitymode"
    r"|(client)?encoding|charset|characterset|allow(uservariables|publickeyretrieval|zerodatetime|batch)|oldguids"
    r"|convertzerodatetime|treattinyasboolean|guidformat|use(affectedrows|compression)|version|cache"
)
_URL = re.compile(r"\s*(?:jdbc:)?([A-Za-z][A-Za-z0-9]*)(?:\+\w+)?://(.*?)\s*", re.DOTALL)
# `Name=value;`. The groups are the name, and then the value in double quotes, in single quotes, or without quotes.
_PAIR = re.compile(r"""[\s;]*([^=;]*?)\s*=\s*(?:"((?:[^"]|"")*)"|'((?:[^']|'')*)'|(?!["'\s])([^;]*?)|)\s*(?:;|\Z)""")


@dataclass(frozen=True, slots=True, repr=False)
class SqlAddress:
    """Where a SQL database is, and how to log in."""

    kind: Kind
    database: str = ""  # SQLite: the path of the file
    host: str = ""  # or the path of a Unix socket. PostgreSQL: several, with commas between them
    port: str = ""  # one, or one for each host
    user: str = ""
    password: str = ""
    options: dict[str, str] = field(default_factory=dict, hash=False)  # by the names of `_OPTIONS`

    @property
    def verifies_server(self) -> bool:
        """Whether it demands TLS with the right server. `require` accepts any, and so does a public authority alone."""
        has_own_authority = self.options.get("sslrootcert", "") not in ("", "system")
        mode = self.options.get("sslmode")
        return mode == "verify-full" or (mode == "verify-ca" and has_own_authority)

    @property
    def location(self) -> tuple[str, ...]:
        """What decides which tables it leads to, as opposed to how it logs in."""
        host = "127.0.0.1" if self.host == "localhost" else to_lower(self.host)
        port = self.port or {"postgresql": "5432", "mysql": "3306"}.get(self.kind, "")
        return self.kind, host, port, self.database

    @property
    def target_digest(self) -> str:
        """A hash of the location and of the options that choose a schema. It does not depend on the login."""
        target = [self.location, self.options.get("search_path"), self.options.get("options")]
        return hashlib.blake2b(json.dumps(target).encode(), digest_size=8).hexdigest()

    def with_files(self, locate: Callable[[str], object]) -> SqlAddress:
        """Return the address with each local file's path replaced by `locate(path)`. A server checks paths this way."""
        if self.kind == "sqlite":
            return replace(self, database=str(locate(self.database)))
        named = (name for name in FILE_OPTIONS if self.options.get(name, "") not in ("", "system"))
        return replace(self, options=self.options | {name: str(locate(self.options[name])) for name in named})

    def hide(self, text: str) -> str:
        """Return a driver's message with the passwords of this address masked."""
        for secret in filter(None, (self.password, self.options.get("sslpassword"))):
            text = re.sub(rf"(?<!\w){re.escape(secret)}(?!\w)", HIDDEN, text)
        return text

    def __repr__(self) -> str:
        if self.kind == "sqlite":
            return f"sqlite:///{self.database}"
        host = f"[{self.host}]" if ":" in self.host else self.host
        user = f"{self.user}@" if self.user else ""
        port = f":{self.port}" if self.port else ""
        return f"{self.kind}://{user}{host}{port}/{self.database}"


def parse_address(text: str, factory_name: str | None = None) -> SqlAddress:
    """The address in a URL, or in an ADO.NET connection string for the provider `factory_name`.

    Raises: InvalidArgument, also for other kinds of database.
    """
    kind = (FACTORIES.get(factory_name.lower()) or SCHEMES.get(factory_name.lower())) if factory_name else None
    if factory_name and kind is None:
        raise InvalidArgument(
            f"the SQL provider '{factory_name}' is not supported. "
            "Use Npgsql, MySqlConnector.MySqlConnectorFactory or Microsoft.Data.Sqlite."
        )
    if "\0" in text:
        raise InvalidArgument("a connection string must not contain a NUL character")
    if url := _URL.fullmatch(text):
        if url[1].lower() not in SCHEMES:
            raise InvalidArgument(f"'{url[1]}' databases are not supported. Use postgresql://, mysql:// or sqlite://.")
        if kind not in (None, SCHEMES[url[1].lower()]):
            raise InvalidArgument(f"the provider '{factory_name}' cannot open a {url[1]}:// URL")
        kind = SCHEMES[url[1].lower()]
        return _address(kind, _url_pairs(kind, url[2]))
    if kind is None:
        raise InvalidArgument("a connection string that is not a URL needs a FactoryName, such as Npgsql")
    return _address(kind, _ado_pairs(text))


def is_sql_url(text: str) -> bool:
    """Whether a string is meant as the URL of a supported database. It need not be valid."""
    return (url := _URL.fullmatch(text)) is not None and url[1].lower() in SCHEMES


def _url_pairs(kind: Kind, rest: str) -> Iterator[tuple[str, str]]:
    """Yield the options in the part of a URL after `://`, as (name, value)."""
    rest, _, query = rest.partition("?")
    if kind == "sqlite":  # as in SQLAlchemy: three slashes before a relative path, four before an absolute one
        yield "filename", unquote(rest.removeprefix("/"))
    else:
        authority, _, database = rest.partition("/")
        login, _, hosts = authority.rpartition("@")
        host_matches = [re.fullmatch(r"(?:\[([^\]]*)\]|([^:]*))(?::(\d*))?", host) for host in hosts.split(",")]
        if not all(host_matches) or "@" in database or (not login and "@" in query.partition("=")[0]):
            raise InvalidArgument(
                f"the URL must have the form {kind}://USER:PASSWORD@HOST:PORT/DATABASE. "
                "In a password, write / as %2F and ? as %3F."
            )
        user, _, password = login.partition(":")
        yield from (("user", unquote(user)), ("password", unquote(password)), ("database", unquote(database)))
        yield "host", ",".join(unquote(match[1] or match[2] or "") for match in host_matches if match)
        yield "port", ",".join(match[3] or "" for match in host_matches if match)
    for pair in filter(None, query.split("&")):
        name, _, value = pair.partition("=")
        yield unquote(name), unquote(value)


def _ado_pairs(text: str) -> Iterator[tuple[str, str]]:
    """Yield the options of an ADO.NET connection string, as (name, value). A doubled quote stands for one."""
    offset = 0
    while text[offset:].strip("; \t\r\n"):
        pair = _PAIR.match(text, offset)
        if pair is None:
            raise InvalidArgument(
                f"the connection string must have the form Name=value;Name=value, but not at character {offset + 1}. "
                "Put a value in quotes if it contains a semicolon."
            )
        yield pair[1], (pair[2] or "").replace('""', '"') or (pair[3] or "").replace("''", "'") or pair[4] or ""
        offset = pair.end()


def _address(kind: Kind, pairs: Iterator[tuple[str, str]]) -> SqlAddress:
    """Validate the options of a connection string, and build the address from them."""
    names = {spelling: name for name, spellings in _OPTIONS[kind].items() for spelling in spellings.split()}
    options: dict[str, str] = {}
    name = ""
    for written, value in pairs:
        if _normalize(written) in names:
            name = names[_normalize(written)]
            options[name] = value
        elif not _IGNORED.fullmatch(_normalize(written)):
            # Do not show the name. After a password with an unquoted semicolon, it may be the rest of that password.
            shown = "after the password" if name.endswith("password") else f"'{written}'"
            raise InvalidArgument(f"the option {shown} is not supported in a {TITLES[kind]} connection string")
    if "sslmode" in options:
        if _normalize(options["sslmode"]) not in SSL_MODES:
            modes = ", ".join(dict.fromkeys(SSL_MODES.values()))
            raise InvalidArgument(f"the SSL mode must be one of {modes}, got '{options['sslmode']}'")
        options["sslmode"] = SSL_MODES[_normalize(options["sslmode"])]
    for name in ("connect_timeout", "command_timeout"):
        if not re.fullmatch(r"[0-9]{1,6}", options.get(name, "0")):
            raise InvalidArgument(f"a timeout must be a number of seconds, got '{options[name]}'")
    host, port = _hosts_and_ports(options.pop("host", ""), options.pop("port", ""))
    if kind == "mysql" and "," in host:
        raise InvalidArgument(f"a MySQL connection string must name one host, got '{host}'")
    if kind == "sqlite" and options.get("database", "") in ("", ":memory:"):
        raise InvalidArgument("a SQLite connection string must name a file")
    database, user, password = (options.pop(name, "") for name in ("database", "user", "password"))
    return SqlAddress(kind, database, host, port, user, password, options)


def _normalize(word: str) -> str:
    """Return a word in lower case, without spaces, hyphens and underscores."""
    return re.sub(r"[\s_-]", "", to_lower(word))


def _hosts_and_ports(hosts: str, port: str) -> tuple[str, str]:
    """Split ports off the hosts, as Npgsql allows `Host=a:5432,b:5433`. Return both as comma-separated lists."""
    host_matches = [re.fullmatch(r"(?:\[(.*)\]|([^:/]+)):(\d+)", host.strip()) for host in hosts.split(",")]
    if any(host_matches):
        port = ",".join(match[3] if match else port for match in host_matches)
        pairs = zip(host_matches, hosts.split(","), strict=True)
        hosts = ",".join((match[1] or match[2]) if match else host.strip() for match, host in pairs)
    if not all(re.fullmatch(r"[0-9]{0,5}", number) and 0 < int(number or 1) < 65536 for number in port.split(",")):
        raise InvalidArgument(f"the port must be a number from 1 to 65535, got '{port}'")
    return hosts, port if port.strip(",") else ""
