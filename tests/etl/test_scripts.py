"""The tests of scripts give RavenDB's results, and the fast paths those of single calls.

`testdata/ravendb.json` holds what RavenDB 7.2 responded. PYNORI_PEER_URL records it again.
"""

# ruff: noqa: E501
import contextlib
import json
import os
import re
from pathlib import Path

import pytest

from pynori.client.http import RequestFailed
from pynori.etl.definitions import Transform
from pynori.etl.many import ManyCalls
from pynori.js.bridge import call_all, document_input
from pynori.js.engine import ScriptEngine
from pynori.js.scripts import Scripts
from pynori.js.simple import steps_of
from tests.etl.conftest import Db

RECORDED = Path(__file__).with_name("testdata") / "ravendb.json"
TABLES = [
    {"TableName": "Orders", "DocumentIdColumn": "Id"},
    {"TableName": "s.Lines", "DocumentIdColumn": "Order", "InsertOnlyMode": True},
]
ADDS = "d.addAttachment('b', loadAttachment('a.txt')); d.addCounter(loadCounter('likes')); d.addTimeSeries(loadTimeSeries('hr'))"
CARRIER, DELETE = {"DocumentId": "orders/2"}, {"IsDelete": True}
# The kind, the script, fields of the request, and fields of the configuration.
CASES = [
    ("raven", "", {}, {}),
    ("raven", "", CARRIER, {}),
    ("raven", "", DELETE, {}),
    ("raven", "loadToOrders(this); output('x'); output({ a: 1 }); output(1.5)", {}, {}),
    ("raven", "loadToOrders(this)", CARRIER, {}),
    ("raven", "loadToOrders({ a: undefined, d: new Date(0), n: NaN, y: this.No.Way, i: id(this) })", {}, {}),
    ("raven", "loadTo('People', { m: load(this.Company).Name }); for (const l of this.Lines) loadToOrderLines(l)", {}, {}),
    ("raven", "loadToOrders(this); loadToLines({})", DELETE, {}),
    ("raven", "if (false) { loadToOrders(this); loadToLines({}) }", {}, {}),
    ("raven", "loadToOrders({ '@metadata': { '@id': 'z', '@expires': '2040-01-01T00:00:00Z' } })", {}, {}),
    ("raven", f"var d = loadToOrders({{}}); {ADDS}; output(getAttachments()); output(getCounters())", CARRIER, {}),
    ("raven", f"var d = loadToCopies({{}}); {ADDS}", CARRIER, {}),
    ("raven", "loadToOrders({}).addAttachment(loadAttachment('none'))", {}, {}),
    ("raven", "loadToOrders({}); function loadCountersOfOrdersBehavior(id, name) { return true }", CARRIER, {}),
    ("raven", "loadToOrders({}); function loadTimeSeriesOfOrdersBehavior(id, name) { return { from: new Date('2024-01-02T00:00:00Z') } }", CARRIER, {}),
    ("raven", "function deleteDocumentsOfOrdersBehavior(id, deleted) { output(id + deleted); return false }", DELETE, {}),
    ("raven", "loadToX({}); function deleteDocumentsBehavior(id, collection, deleted) { return deleted }", {}, {}),
    ("raven", "throw new Error('no'); loadToOrders(this)", {}, {}),
    ("raven", "loadToOrders(1)", {}, {}),
    ("raven", "put('a', {}); loadToOrders({})", {}, {}),
    ("sql", "loadToOrders({ a: 1, u: undefined, Id: 5, 'b c': 2 }); loadTo('s.Lines', { p: 1 })", {}, {}),
    ("sql", "loadToorders(this)", {}, {"QuoteTables": False, "ParameterizeDeletes": False}),
    ("sql", "loadToOrders(this); loadTo('s.Lines', { p: 1 })", DELETE, {}),
    ("sql", "if (false) loadToOrders({})", {}, {}),
    ("sql", "loadToOrders({ a: varchar('x', 3), d: loadAttachment('a.txt') })", CARRIER, {"ConnectionStringName": "my"}),
    ("sql", "loadToUnknown({})", {}, {}),
    ("olap", "var d = new Date(this.At); loadToOrders(partitionBy(['y', d.getFullYear()], ['m', 3]), { n: 2, f: 1.5, d, b: true, z: null, w: 1e300, x: 'a', o: { a: 1 } })", {}, {}),
    ("olap", "loadToOrders(noPartition(), { a: 1 }); loadToOrders(noPartition(), { a: 2.5, b: 'x' })", {}, {}),
    ("olap", "loadToB(partitionBy(new Date(this.At)), { a: 1 })", {}, {"OlapTables": [{"TableName": "B", "DocumentIdColumn": "Id"}]}),
    ("olap", "loadToB(partitionBy(['l', $customPartitionValue]), { a: 1 })", {}, {"CustomPartitionValue": "eu"}),
    ("olap", "loadToOrders({ a: 1 })", {}, {}),
    ("queue", "loadToOrders({ u: undefined }, { Id: 'i', Type: 't', PartitionKey: 'p' }); loadToB(this)", {}, {"BrokerType": "Kafka"}),
    ("queue", "loadToOrders({ a: 1 }, 'key', { Id: 'i' }); loadTo('', { a: 2 }, 'queue')", {}, {"BrokerType": "RabbitMq"}),
    ("queue", "loadToOrders({ a: 1 }, { Color: 1 })", {}, {"BrokerType": "Kafka"}),
]  # fmt: skip


def results_of(db):
    lines = [{"P": "a", "Q": 1}, {"P": "b", "Q": 2}]
    db.put("orders/1", Company="companies/1", At="2024-03-05T10:00:00.0000000Z", Lines=lines)
    db.put("companies/1", "Companies", Name="Acme")
    db.put("orders/2", N=3)
    db.attach("orders/2", "a.txt", b"hi")
    db.count("orders/2", "likes", 3)
    db.append("orders/2", "hr", (1, 1.5), (2, 2.5))
    for name, factory in (("pg", "Npgsql"), ("my", "MySqlConnector.MySqlConnectorFactory")):
        string = {"Type": "Sql", "Name": name, "FactoryName": factory, "ConnectionString": "Server=unused;Database=x"}
        db.call("PUT", "/admin/connection-strings", string)
    for kind, script, options, fields in CASES:
        transforms = [{"Name": "t", "Collections": ["Orders"], "Script": script}]
        task = {"Name": "n", "ConnectionStringName": "pg", "Transforms": transforms, "SqlTables": TABLES, **fields}
        result = db.call("POST", f"/admin/etl/{kind}/test", {"DocumentId": "orders/1", "Configuration": task} | options)
        # Each server words its errors, and has its own clock. RavenDB names strings by a type of .NET.
        errors = [(each["DocumentId"], each["TaskName"], each["Step"]) for each in result["TransformationErrors"]]
        text = json.dumps({"TransformationErrors": errors} if errors else result)
        yield json.loads(re.sub(r"\b\d{10}\b(?=[],])", "0", text).replace("ReadOnlyMemory`1", "String"))


def test_the_results_are_those_of_ravendb(db):
    if url := os.environ.get("PYNORI_PEER_URL"):
        with contextlib.closing(Db(url, "etl-scripts")) as peer:
            RECORDED.write_text("[\n" + ",\n".join(map(json.dumps, results_of(peer))) + "\n]\n")
    both = zip(CASES, results_of(db), json.loads(RECORDED.read_text()), strict=True)
    assert [each for each in both if each[1] != each[2]] == []


@pytest.fixture(scope="module")
def scripts():
    with contextlib.closing(Scripts()) as made:
        yield made


@pytest.mark.parametrize(
    ("script", "is_simple"),
    [
        ("loadToT({ a: this.A, b: this.No.Way, c: this.A * 2, d: id(this), e: this.Name.toUpperCase() })", True),
        ("var row = { a: this.No }; row.b = row.a === undefined; if (this.A) loadTo('a b', row); else loadToU(this)", True),
        ("if (this.A > 1) return; loadToT({ l: this.List }); if (this.A) return; loadToT({ n: this.List.length })", True),
        ("var row = { a: 1 }; loadToT(row); row.a = 2; loadToT(row)", False),
        ("const p = load(this.Next); if (p) p.N++; loadToT({ a: this.A, p, q: load([p.Next]) })", False),
        ("if (this.A === 1) throw new Error('no'); for (const x of this.List) loadToT({ x, a: this.A })", True),
        ("if (this.A === 1) throw new Error('no'); for (const x of this.List) loadToT({ x, a: typeof x })", False),
        ("var n = 0; for (const x of this.List) { loadToT({ x: x, n: n }); n++ }", True),
        ("if (this.A === 1) throw new Error('no'); loadToT({ a: this.List.map(x => this.A).slice(1) })", True),
        ("var row = { a: 1 }; for (const x of this.List) { row.a++; loadToT(row) }", False),
        ("loadToT({ a: this.List }); this.List.pop()", False),
        ("loadToT(this); delete this.A; loadToT(this)", False),
    ],
)  # fmt: skip
def test_all_ways_give_the_results_of_single_calls(scripts, script, is_simple):
    program = Transform("", (), script).program("sql", "")
    assert (steps_of(program) is not None) == is_simple
    documents = [
        b'{"A":%b,"Name":"ann","List":[1.5,{"x":null}],"Next":"p/%d","@metadata":{"@id":"o/1"}}' % (each, n % 5)
        for n, each in enumerate([b"0", b"1", b"2.5", b"null", b"12345678901234567890.10"] * 30)
    ]
    load = {"p/1": b'{"N":1,"Next":"p/2"}', "p/2": b'{"N":2}', "p/3": b'{"N":1.000000000000000000001}'}.get
    singly = call_all(ScriptEngine(), program, [document_input(each, "o/1") for each in documents], load)
    many = ManyCalls(scripts, program, b"{}")
    for _ in range(2):  # the second batch begins with what the first has loaded
        results = many.run(documents, load)
        assert sum(map(bool, results)) >= 90
        for result, outcome in zip(results, singly, strict=True):
            assert not result or json.loads(result, parse_float=str) == json.loads(
                bytes(outcome.value), parse_float=str
            )


@pytest.mark.parametrize(
    ("script", "message"),
    [("loadToOrders(this", "SyntaxError"), ("var a = 1 // loadToOrders(a)", "must call loadTo")],
)  # fmt: skip
def test_a_wrong_script_is_refused(db, script, message):
    with pytest.raises(RequestFailed, match=message):
        db.define({"Type": "Raven", "Database": "none", "TopologyDiscoveryUrls": [db.server_url]}, script)
