"""Connects a subcommand to a server: the options for its URL and certificates, and a client that exits on errors."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, NoReturn

import click

from pynori.api.options import Options
from pynori.cli import exit_codes
from pynori.cli.terminal import end
from pynori.client.http import HttpClient, RequestFailed, ServerNotReachable, with_query
from pynori.client.tls import client_tls, token_address, token_of, variable_of
from pynori.errors import BadRequest, Forbidden
from pynori.limits import CLIENT_TIMEOUT_MS, NODE_QUESTION_MS
from pynori.runtime.files.studio_files import START
from pynori.runtime.net.address import SERVER, Address, host_and_path, with_scheme
from pynori.runtime.net.sockets import ClientTls, HandshakeFailed

_TLS = "pynori.tls"  # the key of the options below in click's context
_TLS_OPTIONS = {
    "certificate": "The client certificate for an https URL, as PEM or PFX.",
    "certificate_key": "The private key of the client certificate, if it is in a separate PEM file.",
    "certificate_password": "The password of the client certificate.",
    "authority": "The CA certificate of the server, if the system does not trust it.",
    "token": "An API token, in the place of a certificate. Other users can see arguments, so prefer the variable.",
}
_IDENTITIES = "pynori.identities"  # the key of `identities_in_use` in click's context
_SERVER_URL = "pynori.url"  # the key of `server_url` in click's context


def _keep_url(context: click.Context, option: click.Parameter, url: str) -> str:
    context.meta[_SERVER_URL] = url
    return url


# The address and the certificates are eager, because the type of a later argument may ask the server.
_URL = click.option(
    "--url",
    default=str(SERVER),
    envvar="PYNORI_URL",
    show_default=True,
    is_eager=True,
    callback=_keep_url,
    help="The URL of the server, or of any node of the cluster.",
)


def with_tls[Verb: Callable[..., Any]](verb: Verb) -> Verb:
    """Add the options for certificates to a subcommand. It reads them with `tls_keywords`, not as parameters."""

    def keep(context: click.Context, option: click.Parameter, value: str | None) -> None:
        context.meta.setdefault(_TLS, {})[option.name] = value

    for keyword, sentence in reversed(_TLS_OPTIONS.items()):
        is_text = keyword in ("certificate_password", "token")
        verb = click.option(
            f"--{keyword.replace('_', '-')}", metavar="TEXT" if is_text else "FILE", expose_value=False,
            is_eager=True, callback=keep, help=f"{sentence}  [default: ${variable_of(keyword)}]",
        )(verb)  # fmt: skip
    return verb


def URL[Verb: Callable[..., Any]](verb: Verb) -> Verb:
    """Give a verb the option `--url`, and those for certificates."""
    return _URL(with_tls(verb))


def tls_keywords() -> dict[str, Any]:
    """The running verb's options for certificates, as keywords of `pynori.open`."""
    context = click.get_current_context(silent=True)
    return {} if context is None else dict(context.meta.get(_TLS, {}))


def server_url() -> str | None:
    """Return the running subcommand's `--url`, or else the first server that it has asked."""
    context = click.get_current_context(silent=True)
    return None if context is None else context.meta.get(_SERVER_URL)


def identities_in_use() -> dict[str, str]:
    """Return the identities of the databases that the running subcommand has begun to use. Its clients share them."""
    context = click.get_current_context(silent=True)
    return {} if context is None else context.meta.setdefault(_IDENTITIES, {})


@contextmanager
def server_at(url: str, timeout_ms: int = CLIENT_TIMEOUT_MS, token: str | None = None) -> Iterator[HttpClient]:
    """A client of the server at `url`. A request that fails ends the program with the exit code for its reason.

    A `token` replaces the token or the certificate of the running subcommand. All clients of a subcommand keep to the
    databases that it has begun with.
    """
    if (context := click.get_current_context(silent=True)) is not None:
        context.meta.setdefault(_SERVER_URL, url)
    try:
        with HttpClient(url, timeout_ms) as client:
            _refuse_path(url)
            client.identities = identities_in_use()
            if client.is_secure:
                client.tls = _client_tls(url, token)
            yield client
    except (RequestFailed, ServerNotReachable) as error:
        _end_for(error)


def keep_to(client: HttpClient, database: str) -> None:
    """Keep the running subcommand to the database that has this name now, before it administers it in several steps."""
    with suppress(RequestFailed):  # the next request says what is wrong
        client.keep_to(database)


def node_with(url: str, database: str, token: str | None = None) -> str:
    """Return `url` if that node holds the database, and otherwise the URL of the database's first member."""
    with server_at(url, token=token) as client, suppress(RequestFailed):  # the next request says what is wrong
        nodes = client.get_json(with_query("/topology", name=database))["Nodes"]
        if nodes and all(each["Url"] != client.url for each in nodes):
            tag = client.get_json("/cluster/topology")["NodeTag"]
            if all(each["ClusterTag"] != tag for each in nodes):
                return str(nodes[0]["Url"])
    return url


def _refuse_path(url: str) -> None:
    """End the program if a URL has a path, other than that of the Studio of a server at the root.

    Requests go to the root of the host, where a proxy may serve another server than below the path.
    """
    _, path = host_and_path(with_scheme(url))
    if path.strip("/") and path != START:
        end(
            exit_codes.WRONG_USAGE,
            f"the server's URL has the path '{path}', but the command line cannot reach a server below a path. "
            "Give the server's own address, without a path.",
        )


def _client_tls(url: str, token: str | None) -> ClientTls:
    options = Options(authority=tls_keywords().get("authority"), token=token) if token else Options(**tls_keywords())
    address = Address.parse(with_scheme(url))
    try:
        named = token_address()
        if named is not None and named != address and token_of(options) and not options.token:
            cluster = _list_nodes(named, options)
            if address in cluster:
                return client_tls(options, cluster)
        return client_tls(options, [address])
    except BadRequest as error:
        end(exit_codes.FAILED, str(error))


def _list_nodes(address: Address, options: Options) -> list[Address]:
    """Return an address with those of its cluster's nodes, as far as the server there tells them."""
    urls: list[str] = []
    with suppress(RequestFailed, ServerNotReachable), HttpClient(str(address), NODE_QUESTION_MS) as client:
        client.tls = client_tls(options, [address])
        urls = list(client.get_json("/cluster/topology")["Topology"]["AllNodes"].values())
    return [address, *map(Address.parse, urls)]


def _end_for(error: RequestFailed | ServerNotReachable) -> NoReturn:
    if isinstance(error.__cause__, HandshakeFailed):
        end(exit_codes.NOT_REACHABLE, str(error))
    if isinstance(error, ServerNotReachable):
        end(exit_codes.NOT_REACHABLE, f"{error}. Is the server running? Start one with: pynori serve")
    if error.wire_name.endswith("DatabaseDoesNotExistException"):
        end(exit_codes.NOT_FOUND, str(error))
    if error.wire_name == Forbidden.wire_name:
        end(exit_codes.NOT_ALLOWED, str(error))
    code = {403: exit_codes.NOT_ALLOWED, 404: exit_codes.NOT_FOUND, 409: exit_codes.CONFLICT}.get(error.status)
    end(exit_codes.FAILED if code is None else code, str(error))
