"""Buckets that throttle, lock, archive or refuse, as a small S3 server on loopback plays them."""

import contextlib
import os
import random
import re
import ssl
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, quote, unquote, urlsplit

import pytest

from pynori import limits
from pynori.backup.chains import restore_points
from pynori.backup.destinations import Bucket, Entry
from pynori.backup.destinations_s3 import settings_at
from pynori.errors import StorageFailed
from tests.backup.s3 import KEY, SECRET
from tests.backup.test_tasks import ONCE, ask, begin, chains, ended, task_to, write
from tests.cluster.cluster_of_nodes import Cluster, run
from tests.secured import Certificates

Refusal = tuple[int, str, str]
PART_SIZE_BYTES = 1_000
CONTENTS = {"small": b"text", "large": random.Random(1).randbytes(5 * PART_SIZE_BYTES)}
MODIFIED = "<LastModified>2026-01-01T00:00:00Z</LastModified>"


class Request(BaseHTTPRequestHandler):
    server: S3

    def respond(self) -> None:
        url = urlsplit(self.path)
        self.key, self.query = unquote(url.path).removeprefix("/b").removeprefix("/"), dict(parse_qsl(url.query, True))
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        self.server.seen.append(self)
        if refusal := self.server.refuse(self):
            self.send(refusal[0], f"<Error><Code>{refusal[1]}</Code><Message>{refusal[2]}</Message></Error>".encode())
        elif "list-type" in self.query:
            self.send(200, self.listing().encode())
        elif self.command in ("GET", "HEAD"):
            self.read()
        else:
            self.change(body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = respond

    def change(self, body: bytes) -> None:
        objects, parts = self.server.objects, self.server.parts
        if "partNumber" in self.query:
            parts[int(self.query["partNumber"])] = body
        elif self.command == "PUT":
            objects[self.key] = body
        elif self.command == "POST" and "uploadId" in self.query:
            objects[self.key] = b"".join(parts.pop(number) for number in sorted(parts))
        elif self.command == "DELETE" and "uploadId" not in self.query:
            objects.pop(self.key, None)
        self.send(200, b"<Result><UploadId>1</UploadId><ETag>1</ETag></Result>")

    def read(self) -> None:
        if (data := self.server.objects.get(self.key)) is None:
            self.send(404, b"")
        elif found := re.fullmatch(r"bytes=(\d+)-(\d+)", self.headers.get("range", "")):
            first, last = map(int, found.groups())
            self.send(206, data[first : last + 1], {"Content-Range": f"bytes {first}-{last}/{len(data)}"})
        else:
            self.send(200, data)

    def listing(self) -> str:
        prefix, entries = self.query.get("prefix", ""), {}
        shown = quote if "encoding-type" in self.query else str
        for key, data in self.server.objects.items():
            name, slash, _ = key.removeprefix(prefix).partition("/")
            if key.startswith(prefix):
                file = f"<Contents><Key>{shown(key)}</Key><Size>{len(data)}</Size>{MODIFIED}</Contents>"
                folder = f"<CommonPrefixes><Prefix>{shown(prefix + name)}/</Prefix></CommonPrefixes>"
                entries[folder if slash else file] = None
        encoding = "<EncodingType>url</EncodingType>" * (shown is quote)
        return f"<ListBucketResult>{encoding}{''.join(sorted(entries))}</ListBucketResult>"

    def send(self, status: int, body: bytes, fields: dict[str, str] | None = None) -> None:
        self.send_response(status)
        usual = {"Content-Length": str(len(body)), "ETag": "1", "Last-Modified": "Thu, 01 Jan 2026 00:00:00 GMT"}
        for name, value in (usual | (fields or {})).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else body)

    def log_message(self, *_: Any) -> None:
        pass


class S3(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Request)
        self.objects: dict[str, bytes] = {}
        self.parts: dict[int, bytes] = {}
        self.seen: list[Request] = []
        self.refuse: Callable[[Request], Refusal | None] = lambda _: None
        self.settings = {
            "BucketName": "b", "RemoteFolderName": "shop", "AwsAccessKey": KEY, "AwsSecretKey": SECRET,
            "CustomServerUrl": f"http://127.0.0.1:{self.server_port}",
        }  # fmt: skip

    @contextlib.contextmanager
    def running(self) -> Iterator[S3]:
        with self:
            threading.Thread(target=self.serve_forever, args=(0.01,)).start()
            try:
                yield self
            finally:
                self.shutdown()


@pytest.fixture(autouse=True)
def surroundings(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in list(os.environ):
        if name.startswith("AWS_") or name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)
    monkeypatch.setattr(limits, "BUCKET_RETRIES_MAX", 0)


@pytest.fixture
def s3(monkeypatch: pytest.MonkeyPatch) -> Iterator[S3]:
    monkeypatch.setattr(limits, "BUCKET_PART_SIZE_BYTES", PART_SIZE_BYTES)
    with S3().running() as server:
        yield server


def upload(settings: dict[str, Any], name: str) -> None:
    with Bucket(settings).write(name) as file:
        for start in range(0, len(CONTENTS[name]), 300):
            file.write(CONTENTS[name][start : start + 300])


def test_time_ends_the_retries_and_not_their_number(s3: S3, monkeypatch: pytest.MonkeyPatch) -> None:
    """Once the server has responded, a throttled request is repeated for BUCKET_RETRY_MS_MAX."""
    s3.refuse = lambda _: (503, "SlowDown", "Please reduce your request rate.") if len(s3.seen) < 5 else None
    upload(s3.settings, "large")
    assert s3.objects == {"shop/large": CONTENTS["large"]} and limits.BUCKET_RETRY_MS_MAX >= 240_000
    monkeypatch.setattr(limits, "BUCKET_RETRY_MS_MAX", 50)
    s3.refuse = lambda _: (503, "SlowDown", "Please reduce your request rate.")
    with pytest.raises(StorageFailed, match=r"503 .*SlowDown.*Please reduce your request rate"):
        Bucket(s3.settings).list()


@pytest.mark.parametrize("may_abort", [True, False])
@pytest.mark.parametrize("name", CONTENTS)
def test_object_lock_gets_its_checksums(s3: S3, name: str, may_abort: bool) -> None:
    """Only such a bucket gets them, because other servers may refuse them."""
    upload(s3.settings, name)
    assert not any("x-amz-checksum-sha256" in each.headers for each in s3.seen)

    def refuse(request: Request) -> Refusal | None:
        if request.command == "PUT" and "x-amz-checksum-sha256" not in request.headers:
            return 400, "InvalidRequest", "Content-MD5 OR x-amz-checksum- HTTP header is required with Object Lock"
        return (403, "AccessDenied", "") if request.command == "DELETE" and not may_abort else None

    s3.objects, s3.refuse = {}, refuse
    upload(s3.settings, name)
    assert s3.objects == {f"shop/{name}": CONTENTS[name]}


@pytest.mark.parametrize("name", CONTENTS)
def test_an_error_keeps_the_reason_and_no_secret(s3: S3, name: str) -> None:
    """This holds also when the credentials may not abort the upload."""
    refusals = {"PUT": (400, "QuotaExceeded", f"The bucket of {KEY} is full"), "DELETE": (403, "AccessDenied", "No")}
    s3.refuse = lambda request: refusals.get(request.command)
    with pytest.raises(StorageFailed, match=r"\(QuotaExceeded\): The bucket of \*\*\* is full"):
        upload(s3.settings, name)


@pytest.mark.parametrize(
    ("key", "shown"),
    [
        ("shop//notes.txt", "shop//"),
        ("shop/logs//b", "shop/logs//"),
        ("shop/../x", "shop/../"),
        ("shop/./x", "shop/./"),
        ("shop/a\nb", "shop/a\\nb"),
    ],
)
def test_a_key_that_cannot_be_listed_is_named(s3: S3, key: str, shown: str) -> None:
    s3.objects = {"shop/": b"", "shop/a b+ü/file": b"12", "shop/top": b"1", "other//file": b""}
    assert Bucket(s3.settings).files(depth=2) == {"a b+ü/file": 2, "top": 1}
    s3.objects[key] = b""
    with pytest.raises(StorageFailed, match="Rename that object") as failure:
        Bucket(s3.settings).files(depth=2)
    assert f'"{shown}"' in str(failure.value)


def test_a_real_server_lists_names_that_need_escapes(s3_settings: dict[str, Any]) -> None:
    bucket = Bucket(s3_settings)
    for name in ("a b+ü~/c d/e", "a b+ü~/f+g h"):
        with bucket.write(name) as file:
            file.write(b"1")
    assert bucket.list("a b+ü~") == [Entry("c d", True), Entry("f+g h", False, 1)]


def test_an_archived_file_begins_a_new_chain(tmp_path: Path, s3: S3) -> None:
    """It fails neither a task, nor a one-time backup, nor the list of backups."""

    async def steps(cluster: Cluster) -> None:
        task = task_to("", LocalSettings=None, S3Settings=s3.settings)
        node, id = await begin(cluster, task)
        for target in [f"{ONCE}/database?taskId={id}&isFullBackup=false"] * 2 + [ONCE]:
            await write(node)
            state = await ended(node, await ask(node, "POST", target, task | {"Incremental": True}))
            assert state["Status"] == "Completed", state
            archived.update(s3.objects)

    archived: set[str] = set()
    s3.refuse = lambda each: (403, "InvalidObjectState", "") if each.command == "GET" and each.key in archived else None
    run(tmp_path, steps)
    assert chains(Bucket(s3.settings)) == ["Af"] * 3
    assert all("InvalidObjectState" in each.error for each in restore_points(Bucket(s3.settings)))


def test_only_the_task_chooses_server_side_encryption(s3: S3, monkeypatch: pytest.MonkeyPatch) -> None:
    """The variable of the server's process reaches no task; that of the command becomes part of the task."""
    monkeypatch.setenv("AWS_SERVER_SIDE_ENCRYPTION", "AES256")
    upload(s3.settings, "small")
    variables = {"AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET, **os.environ}
    upload(settings_at("s3://b/shop", variables | {"AWS_ENDPOINT_URL": s3.settings["CustomServerUrl"]}), "small")
    puts = [each.headers["x-amz-server-side-encryption"] for each in s3.seen if each.command == "PUT"]
    assert puts == [None, "AES256"]


def test_a_private_authority_is_trusted_by_aws_ca_bundle(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    files = Certificates(tmp_path)
    (tls := ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)).load_cert_chain(files.server_path)
    server = S3()
    server.socket, server.objects = tls.wrap_socket(server.socket, server_side=True), {"shop/a": b""}
    settings = server.settings | {"CustomServerUrl": f"https://127.0.0.1:{server.server_port}"}
    with server.running():
        with pytest.raises(StorageFailed, match="not trusted"):
            Bucket(settings).list()
        monkeypatch.setenv("AWS_CA_BUNDLE", str(files.authority_path))
        assert Bucket(settings).list() == [Entry("a", False)]


def test_the_regions_of_china_have_their_own_domain() -> None:
    """No request is made."""
    settings = {"BucketName": "b", "AwsAccessKey": KEY, "AwsSecretKey": SECRET, "AwsRegionName": "cn-north-1"}
    assert Bucket(settings).endpoint.host == "b.s3.cn-north-1.amazonaws.com.cn"
