"""The parts of a dump need the permissions of their own routes."""

from pynori.runtime.files.zstd import zstd
from tests.compat.test_exports import GOLDEN, member_of
from tests.dumps.every_kind import INDEXES
from tests.dumps.remote import document, dump_of

DUMP = dump_of(
    DatabaseRecord={
        "Refresh": {"Disabled": False},
        "SqlConnectionStrings": {"sql": {"ConnectionString": "Password=hidden"}},
        "ExternalReplications": [{"Name": "out"}],
    },
    Docs=[document("b")],
    Indexes=[{"Type": "Map", "IndexDefinition": each} for each in INDEXES[:2]],
)


def test_each_caller_moves_only_what_is_allowed(node) -> None:
    """The rest is listed."""
    node.create("dumped")
    reader, writer, admin = (node.user(dumped=each) for each in ("Read", "ReadWrite", "Admin"))
    path, parts = "/databases/dumped/smuggler/", {"Refresh", "SqlConnectionStrings", "ExternalReplications"}
    reader.refusal("POST", path + "import", DUMP)
    for caller, left_out in ((writer, parts | {"People/ByName"}), (admin, parts - {"Refresh"}), (node.root, set())):
        assert {each.split("'")[1] for each in caller.call("POST", path + "import", DUMP)["LeftOut"]} == left_out
        record = node.root.call("GET", "/admin/databases?name=dumped")
        assert {name for name in parts if record[name]} == parts - left_out
        assert set(record["Indexes"]) == {"People/ByName", "Things/Script"} - left_out
    for caller, seen in ((reader, [False, False]), (admin, [True, False]), (node.root, [True, True])):
        text = zstd.decompress(caller.call("POST", path + "export"))
        assert [b"Refresh" in text, b"hidden" in text] == seen and b'"@id":"b"' in text


def test_only_an_admin_imports_the_rules_of_json_lines_unless_the_database_has_them(node) -> None:
    node.create("ruled")
    writer, admin = (node.user(ruled=access) for access in ("ReadWrite", "Admin"))
    path, lines = "/databases/ruled/", GOLDEN.read_bytes()
    assert "--no-rules" in writer.refusal("POST", path + "import", lines)
    writer.call("GET", path + "docs?id=users/1", status=404)
    rules = member_of(lines)
    for part in ("Catalog", "Schemas"):
        writer.refusal("POST", path + "import/rules", {"Rules": {part: rules[part]}, "Replaces": True})
    classes = {"Format": 1, "Collections": {"users": {"Classes": {"Marks": ["Admin"]}}}}
    writer.call("POST", path + "import/rules", {"Rules": {"Catalog": classes}})
    assert writer.call("POST", path + "import?no-rules", lines)["Stored"] == 2
    assert writer.call("GET", path + "catalog") == classes
    for caller in (admin, writer):
        assert caller.call("POST", path + "import", lines)["Unchanged"] == 2
    assert writer.call("GET", path + "catalog") == rules["Catalog"]
