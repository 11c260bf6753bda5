"""A Python team's first ten minutes in Pynori and in its embedded peers: seconds and lines of each step, side by side.

    python bench/macro/ten_minutes.py [--wheel FILE] [--keep FOLDER] [PRODUCT ...]

Each product gets an empty environment. Without a wheel of Pynori, pip compiles this checkout. Steps:

install  pip install, with what pip has in its cache
open     from the start of a fresh process to an open database in a new folder
put      one document, with each product's own durability
query    its first answer
table    the same as a pandas frame; pandas is loaded already
fixture  50 tests with a database each, a put and a query, by pytest's clock; the lines are those of the fixture
server   a server starts and gets the data, and a client reads it there; "-": the package has no server
"""

from __future__ import annotations

import argparse
import json
import os
import re
import socket
import subprocess
import sys
import sysconfig
import tempfile
import textwrap
import time
from dataclasses import dataclass
from pathlib import Path

from harness import ROOT

LEND = f"sys.path.append({sysconfig.get_path('purelib')!r})"  # pandas, pyarrow and pytest of this environment
RUNS = 3  # the best one counts
Figures = dict[str, tuple[float, int]]  # by step: seconds, lines


@dataclass
class Product:
    packages: str
    open: str  # makes `db`
    put: str
    query: str  # makes `found`
    table: str  # makes `frame`
    memory: str  # the body of a fixture that gives `db`; "": the package has one
    shared: str = ""  # a fixture `client` for all tests
    serve: str = ""
    move: str = ""
    connect: str = ""
    close: str = "db.close()"


PRODUCTS = {
    "Pynori": Product(
        str(ROOT),
        "import pynori\ndb = pynori.open('shop')",
        "db.collection('Products').put({'name': 'Chang', 'price': 19})",
        "found = db.collection('Products').query('price > $least', least=10)",
        "frame = found.to_pandas()",
        "",
        serve="pynori serve --url http://127.0.0.1:{port}",
        move="pynori copy shop http://127.0.0.1:{port}/Shop",
        connect="import pynori\ndb = pynori.open('http://127.0.0.1:{port}/Shop')",
    ),
    "TinyDB": Product(
        "tinydb",
        "import tinydb\ndb = tinydb.TinyDB('shop.json')",
        "db.table('products').insert({'name': 'Chang', 'price': 19})",
        "found = db.table('products').search(tinydb.where('price') > 10)",
        "frame = pandas.DataFrame(found)",
        "return tinydb.TinyDB(storage=tinydb.storages.MemoryStorage)",
    ),
    "DuckDB": Product(
        "duckdb",
        "import duckdb\ndb = duckdb.connect('shop.db')",
        "db.execute('create table products (name text, price double)')\n"
        "db.execute('insert into products values (?, ?)', ['Chang', 19])",
        "found = db.execute('from products where price > ?', [10]).fetchall()",
        "frame = db.execute('from products where price > ?', [10]).df()",
        "return duckdb.connect()",
    ),
    "SurrealDB": Product(
        "surrealdb",
        "import surrealdb\ndb = surrealdb.Surreal('surrealkv://shop')\ndb.use('shop', 'shop')",
        "db.create('products', {'name': 'Chang', 'price': 19})",
        "found = db.query('select * from products where price > $least', {'least': 10})",
        "frame = pandas.DataFrame(found)",
        "with surrealdb.Surreal('mem://') as db:\n    db.use('shop', 'shop')\n    yield db",
    ),
    "LanceDB": Product(
        "lancedb",
        "import lancedb\ndb = lancedb.connect('shop')",
        "products = db.create_table('products', [{'name': 'Chang', 'price': 19}])",
        "found = products.search().where('price > 10').to_list()",
        "frame = products.search().where('price > 10').to_pandas()",
        "return lancedb.connect(tmp_path)",
        close="",
    ),
    "SecantusDB": Product(
        "secantusdb pymongo",
        "import pymongo, secantus\nserver = secantus.SecantusDBServer(storage_path='shop')\nserver.start()\n"
        "db = pymongo.MongoClient(server.uri).shop",
        "db.products.insert_one({'name': 'Chang', 'price': 19})",
        "found = list(db.products.find({'price': {'$gt': 10}}))",
        "frame = pandas.DataFrame(found)",
        "return client[tmp_path.name]",
        shared="@pytest.fixture(scope='session')\ndef client():\n"  # its server takes 2 s to stop
        "    with secantus.SecantusDBServer(storage_path=':memory:') as server:\n"
        "        yield pymongo.MongoClient(server.uri)\n",
        serve="secantusd-py --host 127.0.0.1 --port {port} --storage-path shop",
        connect="import pymongo\ndb = pymongo.MongoClient('127.0.0.1', {port}).shop",
        close="db.client.close(); server.stop()",
    ),
}


def lines(*codes: str) -> int:
    return sum(len(code.splitlines()) for code in codes)


class Walk:
    """One product in its environment."""

    def __init__(self, product: Product, environment: Path, scratch: Path) -> None:
        self.product, self.environment, self.scratch, self.folder = product, environment, scratch, scratch
        self.variables = {name: value for name, value in os.environ.items() if not name.startswith("PYTHON")}
        self.variables["PATH"] = f"{environment}/bin:{os.environ['PATH']}"

    def run(self, *words: str, **variables: str) -> str:
        variables = self.variables | variables
        return subprocess.run(words, cwd=self.folder, env=variables, capture_output=True, text=True, check=True).stdout

    def install(self, wheel: Path | None) -> Figures:
        noted = self.environment / "seconds"
        if not noted.exists():
            self.run(sys.executable, "-m", "venv", "--without-pip", str(self.environment))
            packages = [str(wheel or ROOT)] if self.product is PRODUCTS["Pynori"] else self.product.packages.split()
            began = time.monotonic()
            self.run(sys.executable, "-m", "pip", "--python", str(self.environment), "install", *packages)
            noted.write_text(str(time.monotonic() - began))
        return {"install": (float(noted.read_text()), 1)} if noted.read_text() else {}

    def first_steps(self) -> Figures:
        steps = {name: getattr(self.product, name) for name in ("open", "put", "query", "table")}
        program = ["import sys, time", "began, seconds = float(sys.argv[1]), []"]
        for name, code in steps.items():
            if name == "table":
                program += [LEND, "import pandas", "began = time.monotonic()"]
            program += [code, "seconds.append(time.monotonic() - began)", "began = time.monotonic()"]
        program += ["assert len(found) == len(frame) == 1", "print(seconds)", self.product.close]
        runs = []
        for _ in range(RUNS):
            self.folder = Path(tempfile.mkdtemp(dir=self.scratch))
            runs.append(json.loads(self.run("python", "-c", "\n".join(program), str(time.monotonic()))))
        best = min(runs, key=lambda seconds: sum(seconds[:3]))
        return {name: (seconds, lines(code)) for (name, code), seconds in zip(steps.items(), best, strict=True)}

    def fixture(self) -> Figures:
        product = self.product
        head = f"{product.shared}@pytest.fixture\ndef own_db(tmp_path{product.shared and ', client'}):\n"
        own = product.memory and head + textwrap.indent(product.memory, "    ")
        name = "own_db" if own else "pynori_db"
        body = textwrap.indent(f"db = {name}\n{product.put}\n{product.query}\nassert len(found) == 1", "    ")
        test = f"@pytest.mark.parametrize('number', range(50))\ndef test({name}, number):\n{body}"
        (self.folder / "test_shop.py").write_text(f"import pytest\n{product.open.splitlines()[0]}\n{own}\n{test}\n")
        words = ["-q"] if own else ["-q", "-p", "pynori.testing.plugin"]
        program = f"import sys\n{LEND}\nimport pytest\nsys.exit(pytest.main({words}))"
        told = self.run("python", "-c", program, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")
        return {"fixture": (float(re.findall(r"50 passed.* in ([\d.]+)s", told)[0]), lines(own))}

    def server(self) -> Figures:
        product = self.product
        if not product.serve:
            return {}
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        serve, move, connect = (each.format(port=port) for each in (product.serve, product.move, product.connect))
        began, quiet = time.monotonic(), subprocess.DEVNULL
        with subprocess.Popen(serve.split(), cwd=self.folder, env=self.variables, stdout=quiet, stderr=quiet) as server:
            try:
                while server.poll() is None and not listens(port):
                    time.sleep(0.01)
                if move:
                    self.run(*move.split())
                self.run("python", "-c", f"{connect}\n{product.query}\nassert len(found) == 1")
                return {"server": (time.monotonic() - began, lines(serve, move, connect) - 1)}
            finally:
                server.kill()


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("products", nargs="*", metavar="PRODUCT", help=", ".join(PRODUCTS))
    parser.add_argument("--wheel", type=lambda text: Path(text).resolve())
    parser.add_argument("--keep", type=Path, help="keeps the environments here, and uses them again")
    arguments = parser.parse_args()
    steps = ("install", "open", "put", "query", "table", "fixture", "server")
    print(f"{'seconds (lines)':16}", *(f"{step:>11}" for step in steps))
    with tempfile.TemporaryDirectory() as scratch:
        for name in arguments.products or PRODUCTS:
            walk = Walk(PRODUCTS[name], Path(arguments.keep or scratch, name).resolve(), Path(scratch))
            try:
                figures = walk.install(arguments.wheel) | walk.first_steps() | walk.fixture() | walk.server()
            except subprocess.CalledProcessError as error:
                print(f"{name:16} fails here: {(error.stderr or error.stdout).strip()[-300:]}")
                continue
            cells = ("{:.3f} ({})".format(*figures[step]) if step in figures else "-" for step in steps)
            print(f"{name:16}", *(f"{cell:>11}" for cell in cells), flush=True)


if __name__ == "__main__":
    main()
