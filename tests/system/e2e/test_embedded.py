"""One set of files for server and library: a server's database is opened embedded, and an embedded one by a server."""

from pathlib import Path

import pytest

import pynori
from pynori.errors import DatabaseInUse, OperationFailed


def test_there_and_back(serve, tmp_path: Path) -> None:
    """The library reads what the server wrote and the server what the library wrote; never both at a time."""
    data = tmp_path / "data"
    folder = data / "Databases" / "shop"
    with serve("--data-dir", str(data)) as server:
        server.call("PUT", "/admin/databases?name=shop", {"DatabaseName": "shop"})
        server.call("PUT", "/databases/shop/docs?id=users/1", {"name": "Ada", "@metadata": {"@collection": "Users"}})
        with pynori.open(f"{server.url}/shop", scan_first=False) as database:
            database.put_index("Names", "from user in docs.Users select new { user.name }")
            assert len(database.query("from index Names")) == len(database.query("from Users where name = 'Ada'")) == 1
        (index_folder,) = (data / "Indexes" / "shop").glob("Names*")
        with pytest.raises(DatabaseInUse, match=f"by process {server.process.pid} "):
            pynori.open(folder)
        assert server.terminate()[0] == 0
    with pynori.open(folder, create=False, scan_first=False) as database:
        ada = database.get("users/1")
        assert ada is not None and ada.collection == "Users"
        database.put("users/2", ada | {"friend": "users/1"}, collection="Users")
        assert len(database.query("from index Names")) == 2 and len(database.query("from Users where friend = 7")) == 0
        with pytest.raises(OperationFailed, match="belongs to a server"):
            database.delete_index("Names")
    with pynori.open(data / "Databases" / "grown") as database:
        database.put("dogs/1", {"name": "Rex"}, collection="Dogs")
    with serve("--data-dir", str(data)) as server:
        friend = server.call("GET", "/databases/shop/docs?id=users/2")["Results"][0]
        assert (friend["name"], friend["friend"]) == ("Ada", "users/1")
        with pynori.open(f"{server.url}/shop", scan_first=False) as database:
            assert len(database.query("from index Names")) == len(database.query("from Users where name = 'Ada'")) == 2
        assert list(data.rglob("Names*")) == [index_folder]
        # A folder that the server does not know becomes a database of it by creating one of that name.
        server.call("PUT", "/admin/databases?name=grown", {"DatabaseName": "grown"})
        assert server.call("GET", "/databases/grown/docs?id=dogs/1")["Results"][0]["name"] == "Rex"
        assert server.terminate()[0] == 0
