"""`pynori certificate`: make and renew the certificates of a cluster; list, add and remove those of its clients."""

from __future__ import annotations

import base64
import io
import shlex
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import click
import msgspec

from pynori.cli import exit_codes
from pynori.cli.caution import DRY_RUN, show_dry_run
from pynori.cli.rights import describe_permissions, rights_of, split_values, with_rights
from pynori.cli.server import URL, server_at
from pynori.cli.terminal import AS_JSON, end, print_json, say, show
from pynori.client.http import HttpClient, with_query
from pynori.client.tls import variable_of
from pynori.errors import AlreadyExists, PynoriError
from pynori.runtime.net.address import SERVER
from pynori.runtime.reporting.commands import format_command
from pynori.runtime.system.extras import require_certificate_support
from pynori.security.files import write_private

ROUTE = "/admin/certificates"
PAGE_SIZE = 1_024
PATH = click.Path(path_type=Path)
FOLDER = click.argument("folder", type=PATH, default="certificates")
HOSTS = click.option("--host", "hosts", multiple=True, help="A host name or IP address of a node (repeatable).")
PASSWORD = click.option("--password", help="The password of the file.")


@click.group
def command() -> None:
    """Create TLS certificates for a cluster, and manage client certificates.

    \b
    pynori certificate create --host a.example.org --host b.example.org     all files for a cluster
    pynori certificate add shop --write Shop --read Prices                  a certificate for a program
    pynori certificate replace new.pfx                                      a new certificate for all running nodes
    """


@command.command()
@FOLDER
@HOSTS
def create(folder: Path, hosts: tuple[str, ...]) -> None:
    """Create a certificate authority, certificates and settings in FOLDER (default: ./certificates)."""
    with _working_on_files():
        from pynori.security.starter_set import StarterSet

        files = StarterSet(folder.absolute())
        files.create(split_values(hosts))
    say(f"Start a node:\n  {format_command('serve', settings=files.settings)}\nConnect as its administrator:")
    variables = {
        "PYNORI_URL": SERVER.secure(), variable_of("certificate"): files.admin,
        variable_of("authority"): files.authority,
    }  # fmt: skip
    show(*(f"  export {name}={shlex.quote(str(value))}" for name, value in variables.items()))


@command.command()
@FOLDER
@HOSTS
def renew(folder: Path, hosts: tuple[str, ...]) -> None:
    """Renew the server certificate in a FOLDER made by `create`. Its hosts are kept."""
    with _working_on_files():
        from pynori.security.starter_set import StarterSet

        files = StarterSet(folder)
        new = files.renew(split_values(hosts))
    say(f"{files.server} is valid until {new.not_after:%Y-%m-%d}. A node that loads it passes it to the others.")


@command.command("show")
@click.argument("file", type=PATH)
@PASSWORD
@AS_JSON
def show_file(file: Path, password: str | None, as_json: bool) -> None:
    """Print the thumbprint, hosts and validity period of the certificate in FILE."""
    with _working_on_files():
        from pynori.security.certificates import load_certificates

        leaf = load_certificates(file, password)[0]
    usages = {"servers": leaf.serves_servers, "clients": leaf.serves_clients}
    facts: dict[str, Any] = {
        "subject": leaf.subject, "issuer": leaf.issuer, "thumbprint": leaf.thumbprint,
        "pinning_hash": leaf.pinning_hash, "hosts": list(leaf.hosts) if leaf.serves_servers else [],
        "for": [name for name, serves in usages.items() if serves], "not_before": leaf.not_before,
        "not_after": leaf.not_after,
    }  # fmt: skip
    if as_json:
        print_json(**facts)
        return
    for name, value in facts.items():
        show(f"{name.replace('_', ' '):13} {', '.join(value) or '-' if isinstance(value, list) else value}")


@command.command()
@click.argument("file", type=PATH)
@click.option("--key", type=PATH, help="The PEM file with the private key, if FILE does not contain it.")
@PASSWORD
@URL
@DRY_RUN
def replace(url: str, file: Path, key: Path | None, password: str | None, dry_run: bool) -> None:
    """Replace the certificate of all running nodes with the one in FILE."""
    with _working_on_files():
        from pynori.security.credentials import load_credential

        credential = load_credential(file, password, key)
    with server_at(url) as client:
        if not client.is_secure:
            end(exit_codes.WRONG_USAGE, f"{client.url} does not use TLS, so the private key was not sent")
        body = {"Certificate": base64.b64encode(credential.pfx()).decode("ascii")}
        if dry_run:
            client.call("POST", f"{ROUTE}/replace-cluster-cert/preview", body)
            show_dry_run(f"switch all nodes to {credential.certificate.thumbprint}")
            return
        client.call("POST", with_query(f"{ROUTE}/replace-cluster-cert", replaceImmediately="true"), body)
    say(f"The nodes switch to {credential.certificate.thumbprint}. A node that is down switches when it is back.")


@command.command("list")
@AS_JSON
@URL
def list_clients(url: str, as_json: bool) -> None:
    """List the certificates registered in a cluster."""
    with server_at(url) as client:
        certificates = _registered(client)
    if as_json:
        print_json(certificates=certificates)
        return
    for entry in certificates:
        not_after = (entry["NotAfter"] or "-")[:10]
        line = f"{entry['Thumbprint']} {not_after:10} {entry['SecurityClearance']:12} {entry['Name']}"
        line += ", disabled" if entry.get("Disabled") else ""
        show(line + describe_permissions(entry["Permissions"]))


@command.command()
@click.argument("name")
@with_rights
@click.option("--file", type=PATH, help="Register this existing certificate. Its key is not sent.")
@PASSWORD
@URL
def add(url: str, name: str, file: Path | None, password: str | None, **rights: Any) -> None:
    """Register a new client certificate, and write it to NAME.pem and NAME.pfx."""
    definition = rights_of(name, **rights)
    with _working_on_files(), server_at(url) as client:
        if file is None:
            _generate(client, definition, password)
            return
        from pynori.security.certificates import load_certificates

        certificates = load_certificates(file, password)
        chain = base64.b64encode(
            b"".join(certificate.pem for certificate in certificates)
        )  # a renewal is known by its issuer
        client.call("PUT", ROUTE, {**definition, "Certificate": chain.decode("ascii")})
        say(f"{name} is registered as {certificates[0].thumbprint}")


def _generate(client: HttpClient, definition: dict[str, Any], password: str | None) -> None:
    from pynori.security.credentials import read_credential

    pem, pfx = (Path(definition["Name"].replace("/", "_") + suffix) for suffix in (".pem", ".pfx"))
    for path in (pem, pfx):  # before the server registers a certificate whose key would be lost
        write_private(path, b"")
        path.unlink()
    with zipfile.ZipFile(io.BytesIO(client.request("POST", ROUTE, msgspec.json.encode(definition)))) as archive:
        credential = read_credential(
            archive.read(next(member for member in archive.namelist() if member.endswith(".pfx")))
        )
    write_private(pem, credential.pem(password))
    write_private(pfx, credential.pfx(password))
    say(f"{definition['Name']} is registered as {credential.certificate.thumbprint}, and written to {pem} and {pfx}")


@command.command()
@click.argument("name")
@URL
@DRY_RUN
def remove(url: str, name: str, dry_run: bool) -> None:
    """Remove the client certificate with this NAME or thumbprint, and close its connections."""
    thumbprint = "".join(filter(str.isalnum, name)).upper()  # programs show it with colons or spaces
    with server_at(url) as client:
        registered = _registered(client)
        names = {entry["Thumbprint"]: entry["Name"] for entry in registered}
        renewals = {other: entry["Thumbprint"] for entry in registered for other in entry["CollectionSecondaryKeys"]}
        thumbprint = renewals.get(thumbprint, thumbprint)  # the audit log names the one that has connected
        matches = [thumbprint] if thumbprint in names else [entry for entry in names if names[entry] == name]
        if not matches:
            end(exit_codes.NOT_FOUND, f"no certificate is named '{name}'. See: pynori certificate list")
        if len(matches) > 1:
            end(exit_codes.CONFLICT, f"several certificates are named '{name}'. Give one of {', '.join(matches)}")
        if dry_run:
            show_dry_run(f"remove {names[matches[0]]} ({matches[0]})")
            return
        client.request("DELETE", with_query(ROUTE, thumbprint=matches[0]))
    say(f"{names[matches[0]]} ({matches[0]}) was removed")


def _registered(client: HttpClient) -> list[dict[str, Any]]:
    certificates: list[dict[str, Any]] = []
    while True:
        page = client.get_json(with_query(ROUTE, start=len(certificates), pageSize=PAGE_SIZE, metadataOnly="true"))[
            "Results"
        ]
        certificates += page
        if len(page) < PAGE_SIZE:
            return certificates


@contextmanager
def _working_on_files() -> Iterator[None]:
    """End the program when the extra is missing, or a file cannot be used."""
    try:
        require_certificate_support("This command")
        yield
    except (PynoriError, OSError) as error:
        code = exit_codes.CONFLICT if isinstance(error, AlreadyExists | FileExistsError) else exit_codes.FAILED
        end(code, f"{error.filename}: {error.strerror}" if isinstance(error, OSError) else str(error))
