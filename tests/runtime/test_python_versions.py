"""What newer versions of Python have changed does not change what Pynori accepts."""

import socket
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor

from pynori.api.values import moment_of
from pynori.documents.time_rules import ticks_of_due_date
from pynori.runtime.net.client_context import create_client_context


def test_the_hour_24_is_not_a_time():
    for parse in (moment_of, ticks_of_due_date):
        assert parse("2024-01-24T24:00:00") is None
        assert parse("2024-01-24T23:24:24") is not None


def test_an_authority_without_a_key_usage_is_trusted(tmp_path):
    issue = "openssl req -x509 -nodes -newkey ed25519"
    for options in (
        "-subj /CN=authority -keyout ca.key -out ca.pem",
        "-subj /CN=localhost -keyout server.key -out server.pem -CA ca.pem -CAkey ca.key",
    ):
        subprocess.run(f"{issue} {options}".split(), cwd=tmp_path, check=True, capture_output=True)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(tmp_path / "server.pem", tmp_path / "server.key")
    client = create_client_context(tmp_path / "ca.pem")
    near, far = socket.socketpair()
    with near, far, ThreadPoolExecutor() as pool:
        accepted = pool.submit(server.wrap_socket, far, server_side=True)
        with client.wrap_socket(near, server_hostname="localhost") as connection, accepted.result():
            assert connection.getpeercert()["issuer"] == ((("commonName", "authority"),),)
