"""No code branches on the words of an error. It tests the class or a field, so that messages can be reworded."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

PACKAGE = Path(__file__).resolve().parents[1] / "pynori"
NAME_OF_ERROR = re.compile(r"(\w+_)?(error|failure|refusal|exception)")
SEARCHES = {"startswith", "endswith", "find", "index", "count", "search", "match", "fullmatch"}
# These files read the messages of other software, which has no class or code for the case.
FOREIGN_MESSAGES: dict[str, str] = {
    "api/object_text.py": "msgspec",
    "backup/destinations_s3.py": "obstore",
    "cdc/capture.py": "PostgreSQL",
    "etl/targets/parquet.py": "obstore",
    "etl/targets/sql_faults.py": "SQLite",
    "importer/source.py": "lzma and zstd",
    "js/engine.py": "QuickJS",
    "runtime/net/http_connection.py": "msgspec",
    "sql/reading.py": "PostgreSQL",
}


def is_message(node: ast.AST) -> bool:
    """Whether an expression is `str(error)` or `error.message`, or the result of a method of either."""
    match node:
        case ast.Call(func=ast.Name("str"), args=[ast.Name(name)]) | ast.Attribute(ast.Name(name), "message"):
            return NAME_OF_ERROR.fullmatch(name) is not None
        case ast.Call(func=ast.Attribute(value=text)):
            return is_message(text)
    return False


def lines_that_search_messages(source: str) -> Iterator[int]:
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Compare(ops=[ast.In() | ast.NotIn()], comparators=[text]) if is_message(text):
                yield node.lineno
            case ast.Compare(left=text, comparators=[ast.Constant(str())]) if is_message(text):
                yield node.lineno
            case ast.Call(func=ast.Attribute(owner, method), args=arguments) if method in SEARCHES:
                if any(map(is_message, [owner, *arguments])):
                    yield node.lineno


def test_the_check_tells_a_search_from_a_quotation() -> None:
    source = (
        "'full' in str(error).lower()\n"
        "refusal.message.startswith('no')\n"
        "re.search('full', str(last_error))\n"
        "error.message == 'full'\n"
        "print(str(error).partition('.')[0], error.code == 'full')\n"
    )
    assert sorted(lines_that_search_messages(source)) == [1, 2, 3, 4]


def test_no_code_searches_the_message_of_an_error() -> None:
    found = {}
    for path in PACKAGE.rglob("*.py"):
        if lines := list(lines_that_search_messages(path.read_text())):
            found[str(path.relative_to(PACKAGE))] = lines
    assert {name: lines for name, lines in found.items() if name not in FOREIGN_MESSAGES} == {}
    assert FOREIGN_MESSAGES.keys() <= found.keys()
