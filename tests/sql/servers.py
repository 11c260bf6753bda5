"""Real PostgreSQL and MariaDB servers for tests, examples and benchmarks: on loopback, in a temporary folder."""

from __future__ import annotations

import atexit
import functools
import glob
import os
import pwd
import shutil
import signal
import subprocess
import tempfile
import uuid
from pathlib import Path

import pytest

from pynori.errors import SqlFailed
from pynori.sql.addresses import parse_address
from pynori.sql.connections import connect
from tests.ports import free_port, reserve
from tests.waiting import wait_until

PASSWORD = "s3cret;pa'ss/wörd"  # of the user `app`; it needs quoting in every form of connection string
URL_PASSWORD = "s3cret%3Bpa%27ss%2Fw%C3%B6rd"


class SqlDatabase:
    """An empty database. `url`, or `connection_string` with `factory_name`, lead to it."""

    def __init__(self, server, name):
        self.server, self.name, self.factory_name = server, name, server.factory_name
        self.url = self.url_at(server.port)
        self.connection_string = f'Host=127.0.0.1;Port={server.port};Database={name};Username=app;Password="{PASSWORD}"'
        self._connection = self._process = None

    def url_at(self, port):
        return f"{self.server.scheme}://app:{URL_PASSWORD}@127.0.0.1:{port}/{self.name}"

    def connect(self):
        return connect(parse_address(self.url))

    def execute(self, statement, parameters=None):
        """Runs a statement in autocommit mode, and returns its rows."""
        if self._process is not self.server.process:
            self.close()
            self._connection, self._process = self.connect(), self.server.process
        with self._connection.cursor() as cursor:
            cursor.execute(statement, parameters)
            return list(cursor.fetchall()) if cursor.description else []

    def close(self):
        if self._connection is not None:
            self._connection.close()
        self._connection = self._process = None


class SqlServer:
    """`stop` and `start` keep the data and the port. A test that stops a shared server starts it again."""

    scheme = factory_name = system_database = ""
    stop_signal = crash_signal = signal.SIGKILL

    def __init__(self):
        self.folder = Path(tempfile.mkdtemp(prefix=f"pynori-{self.scheme}-"))
        self.user = {}
        if os.getuid() == 0:  # PostgreSQL refuses to run as root
            nobody = pwd.getpwnam("nobody")
            os.chown(self.folder, nobody.pw_uid, nobody.pw_gid)
            self.user = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
        self.port = free_port()
        self.process, self.command = None, []
        self.admin = SqlDatabase(self, self.system_database)
        atexit.register(self.remove)

    def spawn(self, command):
        with (self.folder / "log").open("ab") as log:
            environment = {"PATH": "/usr/sbin:/usr/bin:/bin", "HOME": str(self.folder)}
            return subprocess.Popen(command, cwd=self.folder, stdout=log, stderr=log, env=environment, **self.user)

    def prepare(self, command):
        assert self.spawn(command).wait() == 0, (self.folder / "log").read_text()[-3000:]

    def start(self):
        self.process = self.spawn(self.command)

        def responds():
            assert self.process.poll() is None, (self.folder / "log").read_text()[-3000:]
            return self.admin.execute("SELECT 1")

        wait_until(responds, ignore=(SqlFailed,))

    def stop(self, crash=False):
        if self.process is not None and self.process.poll() is None:
            self.process.send_signal(self.crash_signal if crash else self.stop_signal)
            self.process.wait()
            reserve(self.port)

    def remove(self):
        self.admin.close()
        self.stop(crash=True)
        shutil.rmtree(self.folder, ignore_errors=True)

    def new_database(self):
        name = f"test_{uuid.uuid4().hex[:12]}"
        self.admin.execute(f"CREATE DATABASE {name}")
        return SqlDatabase(self, name)


class PostgreSql(SqlServer):
    scheme, factory_name, system_database = "postgresql", "Npgsql", "postgres"
    stop_signal, crash_signal = signal.SIGINT, signal.SIGQUIT

    def __init__(self, **settings):
        found = shutil.which("initdb") or max(glob.glob("/usr/lib/postgresql/*/bin/initdb"), default=None)
        if chosen := os.environ.get("POSTGRESQL_BIN"):  # the folder of one version's programs
            found = f"{chosen}/initdb"
        if found is None:
            pytest.skip("needs PostgreSQL: apt-get install postgresql")
        super().__init__()
        programs, data = Path(found).resolve().parent, self.folder / "data"
        (self.folder / "password").write_text(PASSWORD, encoding="utf-8")
        (self.folder / "password").chmod(0o644)
        flags = "-A scram-sha-256 -U app --pwfile=password -N -E UTF8 --locale=C --wal-segsize=1"
        self.prepare([programs / "initdb", "-D", data, *flags.split()])
        settings = {
            "listen_addresses": "127.0.0.1", "unix_socket_directories": "", "wal_level": "logical", "fsync": "off",
            "max_replication_slots": 100, "max_wal_senders": 50, "shared_buffers": "32MB", "timezone": "Asia/Kolkata",
            **settings,
        }  # fmt: skip
        self.command = [programs / "postgres", "-D", data, "-p", str(self.port)]
        self.command += [f"--{name}={value}" for name, value in settings.items()]
        self.start()
        self.version = self.admin.execute("SELECT current_setting('server_version_num')::int / 10000")[0][0]

    def take_image(self):
        """Stops the server, copies its data directory, and starts it again. Returns the folder of the copy."""
        image = self.folder / f"image-{uuid.uuid4().hex[:8]}"
        self.stop()
        self.prepare(["cp", "-a", self.folder / "data", image])
        self.start()
        return image

    def put_back(self, image, promote=False):
        """Starts again from an image, which is used up. promote: on a new timeline, as a standby that takes over."""
        self.stop(crash=True)
        shutil.rmtree(self.folder / "data")
        image.rename(self.folder / "data")
        if promote:
            (self.folder / "data/standby.signal").touch()
        self.start()
        if promote:
            self.admin.execute("SELECT pg_promote()")

    def new_standby(self):
        """Returns a running standby that may copy this server's failover slots. It restarts this server."""
        standby = PostgreSql.__new__(PostgreSql)
        SqlServer.__init__(standby)
        data = self.take_image().rename(standby.folder / "data")
        shutil.rmtree(data / "pg_replslot")
        standby.prepare(["mkdir", data / "pg_replslot"])
        (data / "standby.signal").touch()
        self.admin.execute("SELECT pg_create_physical_replication_slot('standby', true)")
        standby.version = self.version
        standby.command = [self.command[0], "-D", data, "-p", str(standby.port), *self.command[5:]]
        standby.command += [f"--primary_conninfo={self.admin.url}", "--primary_slot_name=standby"]
        standby.command += ["--hot_standby_feedback=on"]
        standby.start()
        return standby


class MariaDb(SqlServer):
    scheme, factory_name, system_database = "mysql", "MySqlConnector.MySqlConnectorFactory", "mysql"
    stop_signal = signal.SIGTERM

    def __init__(self):
        program = shutil.which("mariadbd") or shutil.which("/usr/sbin/mariadbd")
        if program is None:
            pytest.skip("needs MariaDB: apt-get install mariadb-server")
        super().__init__()
        common = f"--no-defaults --datadir={self.folder}/data --skip-name-resolve --innodb-log-file-size=8M".split()
        common += ["--innodb-flush-log-at-trx-commit=2", "--innodb-buffer-pool-size=32M", "--debug-no-sync"]
        # A server that starts deletes all temporary tables in this folder, also those of other servers.
        common += [f"--tmpdir={self.folder}"]
        self.prepare(["mariadb-install-db", *common, "--skip-test-db", "--force"])
        password = PASSWORD.replace("'", "''")
        grant = (
            f"SET NAMES utf8mb4;\nGRANT ALL ON *.* TO app@'127.0.0.1' IDENTIFIED BY '{password}' WITH GRANT OPTION;\n"
        )
        (self.folder / "init.sql").write_text(grant, encoding="utf-8")
        (self.folder / "init.sql").chmod(0o644)
        self.command = [program, *common, "--bind-address=127.0.0.1", f"--port={self.port}"]
        self.command += [f"--socket={self.folder}/s", f"--init-file={self.folder}/init.sql"]
        self.command += ["--character-set-server=utf8mb4"]
        self.start()


shared_postgresql = functools.cache(PostgreSql)
shared_mariadb = functools.cache(MariaDb)
