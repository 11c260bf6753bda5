"""Builds the TLS settings of a client: its certificate or API token, and the authorities that it trusts.

Each comes from a keyword of `pynori.open`, or else from an environment variable. The standard library reads PEM files.
Other formats, such as PFX, need the optional dependencies of the extra `security`.

Whoever receives a token can use it. So one from the environment, which every handle of a process sees, is sent only to
the cluster that the environment names.
"""

from __future__ import annotations

import os
import ssl
from collections.abc import Collection
from pathlib import Path

from pynori.api.options import Options
from pynori.errors import BadRequest, InvalidArgument
from pynori.runtime.net.address import Address
from pynori.runtime.net.sockets import ClientTls
from pynori.runtime.system.extras import require_certificate_support
from pynori.security.contexts import new_context, read_authorities, trust
from pynori.security.files import pem_blocks, read_file, unwrapped

URL_VARIABLE = "PYNORI_URL"


def variable_of(keyword: str) -> str:
    """Return the name of the environment variable that is read when a keyword is not given."""
    return f"PYNORI_CLIENT_{keyword.upper()}"


def client_tls(options: Options, addresses: Collection[Address]) -> ClientTls:
    """Return the TLS settings for the nodes of one cluster, with the token if there is one.

    Raises InvalidArgument, which names the file and the cause, or BadRequest for a PFX file without the extra.
    """
    token = token_of(options)
    if token and not options.token and token_address() not in addresses:
        if _path(options, "certificate") is None:
            raise InvalidArgument(
                f"{variable_of('token')} is sent only to the cluster that {URL_VARIABLE} names, which is "
                f"{token_address() or 'not set to an https address'}. If the token is for this server, set "
                f"{URL_VARIABLE} to its address, or pass the token as `token=` or `--token`."
            )
        token = ""
    return _tls(options, token)


def token_address() -> Address | None:
    """Return the address of the server to which the token in the environment belongs, or None if there is none."""
    try:
        address = Address.parse(os.environ.get(URL_VARIABLE, ""))
    except ValueError:
        return None
    return address if address.is_secure else None


def tls_without_token(options: Options) -> ClientTls:
    """Return the TLS settings for a server that is not Pynori.

    No token is sent, because that server could use it to pose as the client. It cannot do that with a certificate.
    """
    return _tls(options, "")


def _tls(options: Options, token: str) -> ClientTls:
    context = new_context(None) if token else _certificate_context(options)
    if (authority := _path(options, "authority")) is None:
        context.load_default_certs()
    else:
        trust(context, read_authorities(authority))
    return ClientTls(context, token=token)


def token_of(options: Options) -> str:
    """Return the token to send, or "" for none.

    Keywords take precedence over the environment. If that has both a token and a certificate, the token is used.
    """
    if options.certificate:
        if options.token:
            raise InvalidArgument("a client needs either a certificate or a token, got both")
        return ""
    token = (options.token or os.environ.get(variable_of("token"), "")).strip()
    if not (token.isascii() and token.isprintable()):
        raise InvalidArgument("a token must have only printable ASCII characters. Copy it again.")
    return token


def _certificate_context(options: Options) -> ssl.SSLContext:
    certificate = _path(options, "certificate")
    # A key in the environment is only for the certificate in the environment, not for one given by keyword.
    key = None if options.certificate and not options.certificate_key else _path(options, "certificate_key")
    password = options.certificate_password or os.environ.get(variable_of("certificate_password"))
    if certificate is None and key is not None:
        raise InvalidArgument(f"the key {key} needs its certificate")
    return new_context(None) if certificate is None else _showing(certificate, key, password)


def _path(options: Options, keyword: str) -> Path | None:
    """Return the path that a keyword gives, or else its environment variable, or None."""
    value = getattr(options, keyword) or os.environ.get(variable_of(keyword))
    if value and (not isinstance(value, str | os.PathLike) or "-----BEGIN" in str(value)):
        raise InvalidArgument(f"{keyword} must be the path of a file, not its content")
    return Path(os.path.expanduser(value)) if value else None


def _showing(certificate: Path, key: Path | None, password: str | None) -> ssl.SSLContext:
    """Return a TLS context that presents a client certificate. Try the standard library first, and then the extra."""
    contents = [unwrapped(read_file(path)) for path in (certificate, key) if path is not None]
    try:
        return new_context(b"".join(block.text for data in contents for block in pem_blocks(data)), password)
    except InvalidArgument as error:
        refusal = InvalidArgument(f"{certificate} cannot be used: {error}")
    # The extra reads more forms, and tells more exactly what is wrong.
    try:
        require_certificate_support(f"{certificate} is not a PEM file, and reading a PFX file")
    except BadRequest as missing:
        raise (refusal if b"-----BEGIN" in contents[0] else missing) from None
    from pynori.security.credentials import load_credential

    pem = load_credential(certificate, password, key).pem()
    try:
        return new_context(pem)
    except InvalidArgument as error:
        raise InvalidArgument(f"{certificate} cannot be used: {error}") from None
