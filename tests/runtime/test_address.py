"""Tests how addresses are parsed and printed, and that only one module handles them and only one opens sockets."""

import ast
from collections.abc import Iterator
from pathlib import Path

import pytest

from pynori.runtime.net.address import PORTS, Address, at_host, require_plain, with_scheme
from tests.sources import statements

ROOT = Path(__file__).resolve().parent.parent.parent
ADDRESSES, SOCKETS = "pynori/runtime/net/address.py", "pynori/runtime/net/sockets.py"
# Calls that open a socket, look a host up, or take an address apart, and the one file that makes them.
CALLS = {
    **dict.fromkeys(("urlsplit", "urlparse"), ADDRESSES),
    **dict.fromkeys(("socket", "create_server", "create_connection", "open_connection", "start_server"), SOCKETS),
    **dict.fromkeys(("create_datagram_endpoint", "sock_connect", "getaddrinfo", "urlopen"), SOCKETS),
}
LOCAL = "pynori/runtime/net/local_sockets.py"  # its sockets lie in a folder
URIS = "pynori/linq/uris.py"  # takes apart the URIs in documents, to which nothing connects
INVENTED = "pynori/server/sample/trading_house.py"  # its companies have home pages


@pytest.mark.parametrize(
    ("text", "address", "told"),
    [
        ("http://127.0.0.1:8080", Address("http", "127.0.0.1", 8080), "http://127.0.0.1:8080"),
        ("http://Node-1/", Address("http", "node-1", 80), "http://node-1:80"),
        ("https://node", Address("https", "node", 443), "https://node:443"),
        ("http://[::1]:0", Address("http", "::1", 0), "http://[::1]:0"),
        ("http://node:1/studio?a=b", Address("http", "node", 1), "http://node:1"),
    ],
)
def test_texts_and_addresses(text: str, address: Address, told: str) -> None:
    """A URL becomes the address at its beginning, and an address the text that leads back to it."""
    assert Address.parse(text) == address and str(address) == told
    assert Address.parse(told) == address


@pytest.mark.parametrize(
    "text", ["", "node", "node:80", "http://", "tcp://node:1", "ftp://node", "http://node:x", "http://[::1"]
)
def test_what_is_no_address_is_named(text: str) -> None:
    """A text without scheme, host or a possible port, or of another scheme, is refused with the text in the error."""
    with pytest.raises(ValueError, match="is not an address") as refused:
        Address.parse(text)
    assert f"'{text}'" in str(refused.value)


def test_what_a_text_leaves_out() -> None:
    """A scheme is put before a text without one; a port comes from the caller, else from the scheme."""
    assert with_scheme("node:1") == "http://node:1" and with_scheme("tcp://node") == "tcp://node"
    assert Address.parse("http://node", port=8080).port == 8080
    assert Address.parse("tcp://node", "tcp").port == PORTS["tcp"] == 0
    with pytest.raises(ValueError, match="and nothing more"):
        Address.parse("http://node:1/studio", exact=True)


def test_the_address_under_the_name_that_a_client_uses() -> None:
    """What a client is told keeps the server's scheme, and has the host by which the client came."""
    assert at_host("http://127.0.0.1:8080", "db.example:80") == "http://db.example:80"
    assert at_host("https://node:1", "[::1]:2") == "https://[::1]:2"


def test_tls_is_refused_by_name() -> None:
    """An address with TLS is an address, and who would serve or reach it says that it cannot."""
    require_plain(Address("http", "node", 1))
    with pytest.raises(ValueError, match="https://node:1 asks for TLS"):
        require_plain(Address("https", "node", 1))


def strings_and_calls(tree: ast.Module) -> Iterator[tuple[int, str, str]]:
    """Yield (line, text, "") for each string that is not a docstring, and (line, "", name) for each call."""
    documentation = {
        id(node.body[0].value)
        for node in (tree, *statements(tree))
        if isinstance(node, ast.Module | ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef)
        and node.body and isinstance(node.body[0], ast.Expr)
    }  # fmt: skip
    for node in ast.walk(tree):
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and id(node) not in documentation:
            yield node.lineno, node.value, ""
        if isinstance(node, ast.Call):
            name = node.func.attr if isinstance(node.func, ast.Attribute) else getattr(node.func, "id", "")
            yield node.lineno, "", name


def test_one_file_knows_addresses_and_one_opens_sockets() -> None:
    """No other file writes a scheme, takes an address apart or opens a socket, so TLS has one place to come to."""
    wrong = []
    for path in sorted((ROOT / "pynori").rglob("*.py")):
        name = str(path.relative_to(ROOT))
        source = path.read_text()
        if not any(word in source for word in ("//", *CALLS)):
            continue  # the file cannot have what is searched for, and parsing it is slow
        for line, text, called in strings_and_calls(ast.parse(source)):
            if name not in (ADDRESSES, INVENTED) and any(f"{scheme}://" in text for scheme in PORTS):
                wrong.append(f"{name}:{line} writes the scheme of {text!r}: let an Address do it")
            if CALLS.get(called, name) != name and (name, called) not in ((LOCAL, "socket"), (URIS, "urlsplit")):
                wrong.append(f"{name}:{line} calls {called}, which {CALLS[called]} does for all")
    assert not wrong, "\n".join(wrong)
