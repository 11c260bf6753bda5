"""A real RabbitMQ server for tests, on loopback."""

import atexit
import os
import shutil
import signal
import socket
import subprocess
import tempfile
from contextlib import suppress
from pathlib import Path

import pika
import pytest

from tests.ports import free_port
from tests.waiting import wait_until

INSTALLED = Path(__file__).resolve().parents[2] / "build/rabbitmq/bin/rabbitmq-server"  # by ci/all
MESSAGE_SIZE_BYTES_MAX = 100_000


class RabbitMq:
    """With `certificates` (tests/secured.py) it has `tls_url` too, which wants a client's certificate."""

    def __init__(self, certificates=None):
        program = shutil.which("rabbitmq-server") or shutil.which(INSTALLED)
        if program is None or not (Path(program).parent / "epmd").exists():
            pytest.skip("needs RabbitMQ: micromamba create -p build/rabbitmq -c conda-forge rabbitmq-server")
        self.folder = folder = Path(tempfile.mkdtemp(prefix="pynori-rabbitmq-"))
        self.port, names_port, nodes_port = free_port(), free_port(), free_port()
        self.url = f"amqp://guest:guest@127.0.0.1:{self.port}/%2F"
        (folder / "plugins").write_text("[].")
        (folder / "rabbitmq.conf").write_text(
            f"listeners.tcp.default = 127.0.0.1:{self.port}\nmax_message_size = {MESSAGE_SIZE_BYTES_MAX}\n"
        )
        if certificates is not None:
            tls_port = free_port()
            self.tls_url = f"amqps://guest:guest@localhost:{tls_port}/%2F"
            with (folder / "rabbitmq.conf").open("a") as file:
                file.write(
                    f"listeners.ssl.default = 127.0.0.1:{tls_port}\n"
                    f"ssl_options.cacertfile = {certificates.authority_path}\n"
                    f"ssl_options.certfile = {certificates.server_path}\n"
                    f"ssl_options.keyfile = {certificates.server_path}\n"
                    "ssl_options.verify = verify_peer\nssl_options.fail_if_no_peer_cert = true\n"
                )
        environment = {
            "PATH": f"{Path(program).parent}:/usr/bin:/bin", "HOME": folder, "LANG": "C.UTF-8",
            "ERL_EPMD_ADDRESS": "127.0.0.1", "ERL_EPMD_PORT": names_port, "RABBITMQ_DIST_PORT": nodes_port,
            "RABBITMQ_NODENAME": "rabbit@localhost", "RABBITMQ_CONFIG_FILE": folder / "rabbitmq.conf",
            "RABBITMQ_ENABLED_PLUGINS_FILE": folder / "plugins", "RABBITMQ_MNESIA_BASE": folder / "data",
            "RABBITMQ_LOG_BASE": folder / "log",
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "+S 1 +sbwt none -kernel inet_dist_use_interface {127,0,0,1}",
        }  # fmt: skip
        options = {"env": {name: str(value) for name, value in environment.items()}, "start_new_session": True}
        with (folder / "output").open("wb") as log:
            commands = (Path(program).parent / "epmd", program)
            self.processes = [subprocess.Popen([each], stdout=log, stderr=log, **options) for each in commands]
        atexit.register(self.close)

        def responds():
            assert self.processes[1].poll() is None, (folder / "output").read_text()[-3000:]
            with socket.create_connection(("127.0.0.1", self.port)):
                return self.connect().close() or True

        wait_until(responds, 240, ignore=(OSError, pika.exceptions.AMQPConnectionError))

    def connect(self):
        return pika.BlockingConnection(pika.URLParameters(self.url))

    def declare(self, queue, **arguments):
        """Create a durable queue; `max_length` stands for the argument `x-max-length`."""
        with self.connect() as connection:
            arguments = {"x-" + name.replace("_", "-"): value for name, value in arguments.items()}
            connection.channel().queue_declare(queue, durable=True, arguments=arguments)

    def take(self, queue):
        """The properties and the body of each message that waits."""
        with self.connect() as connection:
            channel = connection.channel()
            return [each[1:] for each in iter(lambda: channel.basic_get(queue, auto_ack=True), (None, None, None))]

    def close(self):
        for process in self.processes:
            if process.poll() is None:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                process.wait()
        shutil.rmtree(self.folder, ignore_errors=True)
