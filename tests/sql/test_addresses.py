"""Connection strings in both forms lead to real servers, and no message shows a password."""

import pytest

from pynori.errors import BadRequest, InvalidArgument, SqlFailed
from pynori.runtime.system import extras
from pynori.sql.addresses import SqlAddress, parse_address
from pynori.sql.connections import connect, quote_name
from tests.sql.servers import PASSWORD, URL_PASSWORD

SHOP = SqlAddress("postgresql", "shop", "db", "5433", "app", "hunter;'2", {"sslmode": "verify-full"})


@pytest.mark.parametrize(
    "text",
    [
        'Host=db;Port=5433;Database=shop;Username=app;Password="hunter;\'2";SSL Mode=VerifyFull',
        " server = db:5433 ; DB=shop;;User Id=app; pwd = 'hunter;''2' ;\nsslmode=verify-full;Maximum Pool Size=5;",
        "postgres://app:hunter%3B'2@db:5433/shop?sslmode=verify-full",
        "postgresql+psycopg://db:5433/shop?user=app&password=hunter%3B'2&sslmode=verify-full\n",
    ],
)
def test_spellings_of_one_address(text):
    """Aliases, quotes, spaces and escapes make no difference."""
    address = parse_address(text, "Npgsql")
    assert address == SHOP and f"{address}" == "postgresql://app@db:5433/shop"


@pytest.mark.parametrize(
    ("text", "factory_name", "message"),
    [
        ("Server=db;Password=hunter", "System.Data.SqlClient", "'System.Data.SqlClient' is not supported"),
        ("oracle://app:hunter@db/shop", None, "'oracle' databases are not supported"),
        ("Host=db;Password=hunter", None, "needs a FactoryName"),
        ("mysql://app:hunter@db/shop", "Npgsql", "cannot open a mysql:// URL"),
        ("Host=db;SslMod=Require", "Npgsql", "the option 'SslMod' is not supported"),
        ("Host=db;Password=a;hunter=b", "Npgsql", "the option after the password"),
        ("Host=db;Password='hunter", "Npgsql", "at character 9"),
        ("postgresql://app:hunter/2@db/shop", None, "write / as %2F"),
        ("postgresql://app:12?hunter@db/shop", None, "write / as %2F"),
        ("Host=db;Port=70000", "Npgsql", "from 1 to 65535"),
        ("mysql://db/shop?ssl-mode=always", None, "SSL mode must be one of"),
        ("Data Source=:memory:", "Microsoft.Data.Sqlite", "must name a file"),
    ],
)
def test_refusals_name_the_cause(text, factory_name, message):
    """What cannot be used is refused by name."""
    with pytest.raises(InvalidArgument, match=message) as refused:
        parse_address(text, factory_name)
    assert "hunter" not in str(refused.value)


@pytest.mark.parametrize("fixture", ["postgresql", "mariadb"])
def test_servers_are_reached(fixture, request):
    """Both forms connect, any name can be quoted, and a demand for TLS is not dropped."""
    database = request.getfixturevalue(fixture)
    address = parse_address(database.connection_string, database.factory_name)
    assert address == parse_address(database.url)
    name = quote_name(address.kind, 'a"b`c; --')
    database.execute(f"CREATE TABLE {name} ({name} int)")
    assert database.execute(f"SELECT count({name}) FROM {name}") == [(0,)]
    for url in (database.url + "?sslmode=require", database.url.replace(URL_PASSWORD, URL_PASSWORD + "x")):
        with pytest.raises(SqlFailed, match=r"cannot connect to .*(SSL|password)") as refused:
            connect(parse_address(url))
        assert PASSWORD not in str(refused.value)


def test_a_server_does_not_lend_its_password(postgresql, monkeypatch):
    """PGPASSWORD serves commands only."""
    monkeypatch.setenv("PGPASSWORD", PASSWORD)
    address = parse_address(postgresql.url.replace(f":{URL_PASSWORD}", ""))
    connect(address, own_credentials=True).close()
    with pytest.raises(SqlFailed, match="no password"):
        connect(address)


def test_missing_driver(monkeypatch):
    """The message has the command that installs it."""
    monkeypatch.setattr(extras, "find_spec", lambda name: None)
    with pytest.raises(BadRequest, match=r"pip install 'pynori\[postgresql\]'"):
        connect(SHOP)
