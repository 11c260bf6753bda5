"""A destination of backups that is a folder in a bucket of S3, or of a server that speaks S3's protocol.

The library obstore makes the requests. Each runs in a thread of its own, so that a cancelled job need not wait for it.
A file is read by range requests (`_Ranges`), and uploaded in parts while it is being written (`_Upload`).

By default, obstore takes credentials and an endpoint from the environment, and then from the machine's metadata
service. A user who defines a backup task must not act with the server's own rights, so a `Bucket` requires credentials
in its settings, and always passes them and the endpoint explicitly.
"""

from __future__ import annotations

import contextlib
import html
import io
import os
import queue
import re
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future, wait
from dataclasses import replace
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, TypeVar, cast

import msgspec

from pynori import limits
from pynori.backup.destinations_base import UNFINISHED_SUFFIX, Archived, Destination, Entry, Sink, checked_name
from pynori.errors import InvalidArgument, StorageFailed
from pynori.letters import is_printable
from pynori.runtime.net.address import PORTS, Address
from pynori.runtime.net.sockets import USER_AGENT
from pynori.runtime.scheduling import jobs, threads
from pynori.runtime.system.extras import require_extra

if TYPE_CHECKING:
    from obstore.store import ClientConfig, RetryConfig, S3Credential, S3Store

T = TypeVar("T")
BUCKET_PREFIX = "s3://"
_STATUS = re.compile(r"status code: (\d{3}[A-Za-z ]*)")
_WANTS_CHECKSUM = re.compile(r"status code: 400.*(Content-MD5|x-amz-checksum)", re.DOTALL | re.IGNORECASE)
_FAILED_ABORT = re.compile(r"performing DELETE \S*uploadId=")
_ODD_KEY = re.compile(r'^Encountered object with invalid path.*?\n +path: ("[^\n]*"),', re.DOTALL)
# The environment variables that need not be hidden from obstore, because our options override them or it ignores them.
_HARMLESS = re.compile(r"AWS_(ACCESS_KEY_ID|SECRET_ACCESS_KEY|SESSION_TOKEN|(DEFAULT_)?REGION|ENDPOINT.*|CA_BUNDLE)")
_environment_lock = threading.Lock()


class _Settings(msgspec.Struct, rename="pascal"):
    bucket_name: str = ""
    remote_folder_name: str = ""
    aws_access_key: str = ""
    aws_secret_key: str = ""
    aws_session_token: str = ""
    aws_region_name: str = "us-east-1"
    custom_server_url: str = ""
    force_path_style: bool = False
    storage_class: str = "Standard"
    server_side_encryption: str = ""
    sse_kms_key_id: str = ""


def settings_at(address: str, environment: Mapping[str, str]) -> dict[str, Any]:
    """Return the `S3Settings` for `s3://BUCKET/FOLDER`, from the environment variables that AWS's tools read.

    Raises InvalidArgument if those have no credentials.
    """
    bucket, _, folder = address[len(BUCKET_PREFIX) :].partition("/")
    key, secret = environment.get("AWS_ACCESS_KEY_ID"), environment.get("AWS_SECRET_ACCESS_KEY")
    if not key or not secret or ":" in bucket:
        raise InvalidArgument("credentials for a bucket must be set in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
    endpoint = next(filter(None, map(environment.get, ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"))), "")
    encryption = {"ServerSideEncryption": "AWS_SERVER_SIDE_ENCRYPTION", "SseKmsKeyId": "AWS_SSE_KMS_KEY_ID"}
    return {
        "BucketName": bucket,
        "RemoteFolderName": folder,
        "AwsAccessKey": key,
        "AwsSecretKey": secret,
        "AwsSessionToken": environment.get("AWS_SESSION_TOKEN"),
        "AwsRegionName": environment.get("AWS_REGION") or environment.get("AWS_DEFAULT_REGION"),
        "CustomServerUrl": endpoint or None,
        "ForcePathStyle": bool(endpoint),
        **{field: environment[name] for field, name in encryption.items() if environment.get(name)},
    }


class Bucket(Destination):
    """The folder in a bucket that an `S3Settings` object names.

    The constructor only validates the settings, and sends no request. It raises InvalidArgument.
    """

    def __init__(self, settings: Mapping[str, Any]) -> None:
        self._settings = _checked(settings)
        self._folder = checked_name(self._settings.remote_folder_name.strip("/"))
        self.endpoint, self._is_in_host = _endpoint(self._settings)
        self._stores: dict[tuple[bool, bool], S3Store] = {}
        self._has_responded = False
        # Set once the server has asked for checksums, as Object Lock does. Other servers may refuse them.
        self._wants_checksums = False

    def __str__(self) -> str:
        return f"{BUCKET_PREFIX}{self._settings.bucket_name}/{self._folder}".rstrip("/")

    def list(self, folder: str = "") -> list[Entry]:
        return sorted(_result(self._begin("list", folder, self._entries)))

    def read(self, name: str) -> BinaryIO:
        def fetch(start: int, end: int) -> memoryview:
            request = self._begin("read", name, lambda key: self._store().get_range(key, start=start, end=end))
            return memoryview(_result(request))

        size_bytes = _result(self._begin("read", name, lambda key: self._store().head(key)))["size"]
        return io.BufferedReader(_Ranges(fetch, size_bytes), limits.BUCKET_READ_SIZE_BYTES)

    @contextlib.contextmanager
    def write(self, name: str) -> Iterator[BinaryIO]:
        upload = _Upload(lambda chunks: self._begin("write", name, partial(self._put, chunks)))
        with contextlib.closing(upload):
            yield cast(BinaryIO, Sink(upload.add))
            upload.finish()

    def delete(self, name: str) -> None:
        def delete(key: str) -> None:
            with contextlib.suppress(FileNotFoundError):
                self._store().delete(key)

        _result(self._begin("delete", name, delete))

    def _key(self, name: str) -> str:
        return f"{self._folder}/{checked_name(name)}".strip("/")

    def _entries(self, key: str) -> Sequence[Entry]:
        listing = self._store().list_with_delimiter(key or None)
        entries = [Entry(prefix.rpartition("/")[2], True) for prefix in listing["common_prefixes"]]
        # Consoles make a folder as an empty object.
        files = [file for file in listing["objects"] if file["path"] != key]
        return entries + [Entry(file["path"].rpartition("/")[2], False, file["size"]) for file in files]

    def _put(self, chunks: Iterator[bytes], key: str) -> None:
        """Upload a file. If the server turns out to require checksums, start again with them.

        Such a server refuses the first part, so only that part has to be kept for the second attempt.
        """
        source = _Rewindable(chunks)
        try:
            self._put_once(source, key)
        except Exception as error:
            if self._wants_checksums or not _WANTS_CHECKSUM.search(str(error)):
                raise
            self._wants_checksums = True
            if source.has_moved_on:
                raise
            self._put_once(source, key)

    def _put_once(self, source: _Rewindable, key: str) -> None:
        store = self._store()
        if source.is_one_part:
            store.put(key, source.first_part, use_multipart=False)
            return
        try:
            store.put(key, source.chunks(), chunk_size=limits.BUCKET_PART_SIZE_BYTES, max_concurrency=1)
        except Exception as error:
            if _FAILED_ABORT.search(str(error)) and not source.is_abandoned:
                # obstore reports the failed abort in place of its cause. A write that needs no abort shows the cause.
                store.put(key + UNFINISHED_SUFFIX, source.first_part, use_multipart=False)
                with contextlib.suppress(Exception):
                    store.delete(key + UNFINISHED_SUFFIX)
            raise

    def _store(self) -> S3Store:
        """Return the obstore client for the next request.

        It retries for minutes only after the server has responded once, so that a wrong URL fails quickly.
        """
        kind = self._has_responded, self._wants_checksums
        if kind not in self._stores:
            self._stores[kind] = _new_store(self._settings, self.endpoint, self._is_in_host, *kind)
        return self._stores[kind]

    def _await_response(self, key: str) -> None:
        """Make sure that the server exists, with a HEAD request. Any HTTP response proves that, even an error."""
        try:
            self._store().head(key or "-")
        except Exception as error:
            if not _STATUS.search(str(error)):
                raise
        self._has_responded = True

    def _begin(self, verb: str, name: str, request: Callable[[str], T]) -> Future[T]:
        """Start `request` with the object's key in a new thread, and return a future for its result.

        A request cannot be interrupted, so a cancelled job simply leaves its thread behind. `verb` is for error
        messages.
        """
        require_extra("cloud", "A bucket")
        key, future = self._key(name), Future[T]()

        def run() -> None:
            try:
                if not self._has_responded:
                    self._await_response(key)
                future.set_result(request(key))
            except BaseException as error:  # A panic of the library is not an Exception.
                # No cause is chained: a server's response may repeat the keys.
                why = (
                    error.message if isinstance(error, StorageFailed) else _describe_failure(str(error), self._settings)
                )
                kind = Archived if "(InvalidObjectState)" in why else StorageFailed
                future.set_exception(kind(f"cannot {verb} {self.address_of(name)} at {self.endpoint}: {why}"))

        threads.start("bucket", run)
        return future


def _new_store(settings: _Settings, endpoint: Address, is_in_host: bool, is_patient: bool, checksums: bool) -> S3Store:
    from obstore.store import S3Store

    credential: S3Credential = {
        "access_key_id": settings.aws_access_key,
        "secret_access_key": settings.aws_secret_key,
        "token": settings.aws_session_token or None,
        "expires_at": None,
    }
    optional: dict[str, Any] = {
        "checksum_algorithm": "SHA256" if checksums else "",
        "server_side_encryption": settings.server_side_encryption,
        "sse_kms_key_id": settings.sse_kms_key_id,
    }
    client: ClientConfig = {
        "user_agent": USER_AGENT,
        "allow_http": endpoint.scheme == "http",
        "timeout": timedelta(milliseconds=limits.BUCKET_TIMEOUT_MS),
    }
    if endpoint.is_secure and (authorities := _authorities()):
        client["root_certificate"] = authorities
    retries: RetryConfig = {
        # With `is_patient`, the timeout ends the retries long before this count does.
        "max_retries": 1_000 if is_patient else limits.BUCKET_RETRIES_MAX,
        "retry_timeout": timedelta(milliseconds=limits.BUCKET_RETRY_MS_MAX if is_patient else limits.BUCKET_TIMEOUT_MS),
    }
    with _without_aws_variables():
        return S3Store(
            settings.bucket_name,
            endpoint=str(endpoint),
            aws_endpoint_url_s3=str(endpoint),
            region=settings.aws_region_name,
            virtual_hosted_style_request=is_in_host,
            skip_signature=False,
            s3_express=False,
            disable_bulk_delete=True,  # not every server has it
            credential_provider=lambda: credential,
            client_options=client,
            retry_config=retries,
            **{name: value for name, value in optional.items() if value},
        )


@contextlib.contextmanager
def _without_aws_variables() -> Iterator[None]:
    """Hide the AWS variables from obstore while a store is created.

    obstore starts from the process's environment, and has no way to unset an option. `os.environ` itself stays as it
    is.
    """
    with _environment_lock:
        names = [name for name in os.environ if name.startswith("AWS_") and not _HARMLESS.fullmatch(name)]
        for name in names:
            os.unsetenv(name)
        try:
            yield
        finally:
            for name in names:
                os.putenv(name, os.environ[name])


def _authorities() -> bytes | None:
    """Return the certificates in the file that AWS_CA_BUNDLE names, as AWS's tools would trust them, or None."""
    path = os.environ.get("AWS_CA_BUNDLE")
    try:
        return Path(path).read_bytes() if path else None
    except OSError as error:
        raise StorageFailed(f"AWS_CA_BUNDLE names {path}, which cannot be read: {error.strerror}") from None


def _result[T](request: Future[T]) -> T:
    """Wait for a request, and raise if the current job is cancelled meanwhile."""
    while not wait([request], limits.BUCKET_CHECK_MS / 1_000).done:
        jobs.check()
    return request.result()


def _checked(given: Mapping[str, Any]) -> _Settings:
    """Parse and validate `S3Settings`. Empty values count as missing. Raises InvalidArgument."""
    stated = {field: value.strip() if isinstance(value, str) else value for field, value in given.items()}
    try:
        settings = msgspec.convert({field: value for field, value in stated.items() if value}, _Settings)
    except msgspec.ValidationError as error:
        raise InvalidArgument(f"S3Settings: {error}") from None
    if not settings.aws_access_key or not settings.aws_secret_key:
        raise InvalidArgument(
            "S3Settings must have AwsAccessKey and AwsSecretKey; the machine's credentials are not used"
        )
    if not re.fullmatch(r"[!-~]+", settings.aws_access_key + settings.aws_session_token):
        raise InvalidArgument("S3Settings: AwsAccessKey and AwsSessionToken must be ASCII without spaces")
    for field, value in (("BucketName", settings.bucket_name), ("AwsRegionName", settings.aws_region_name)):
        if not re.fullmatch(r"\w[\w.-]{0,254}", value, re.ASCII):
            raise InvalidArgument(f"S3Settings: {field} must be a name of letters, digits, '.', '-' and '_'")
    if not is_printable(settings.remote_folder_name):
        raise InvalidArgument("S3Settings: RemoteFolderName must not contain a control character")
    if settings.server_side_encryption not in ("", "AES256", "aws:kms", "aws:kms:dsse"):
        raise InvalidArgument("S3Settings: ServerSideEncryption must be AES256, aws:kms or aws:kms:dsse")
    if settings.storage_class != "Standard":
        raise InvalidArgument("S3Settings: StorageClass must be Standard. Use a lifecycle rule to move files later.")
    return settings


def _endpoint(settings: _Settings) -> tuple[Address, bool]:
    """Return the address to which requests go, and whether its host name includes the bucket.

    If it does not, the bucket is named in the path of each request.
    """
    domain = "amazonaws.com.cn" if settings.aws_region_name.startswith("cn-") else "amazonaws.com"
    address = Address("https", f"s3.{settings.aws_region_name}.{domain}", PORTS["https"])
    if settings.custom_server_url:
        invalid_url = InvalidArgument(
            "S3Settings: CustomServerUrl must be a scheme, a host and a port, without user or path"
        )
        try:
            address = Address.parse(settings.custom_server_url, exact=True)
        except ValueError:
            raise invalid_url from None  # the text may hold a password
        if not re.fullmatch(r"[\w.:-]+", address.host, re.ASCII):
            raise invalid_url
    is_domain = re.search(r"\.[a-z][^.]*$", address.host)
    if settings.force_path_style or not is_domain or not re.fullmatch(r"[a-z0-9-]+", settings.bucket_name):
        return address, False
    return replace(address, host=f"{settings.bucket_name}.{address.host}"), True


def _describe_failure(text: str, settings: _Settings) -> str:
    """Return the cause of a failure for the user, given the text of obstore's error.

    The body of a response is quoted only if it is an S3 error, because the URL may be that of any other service.
    Credentials in it are masked.
    """
    if odd_key := _ODD_KEY.search(text):
        return (
            f"the key or prefix {odd_key[1][:300]} has a control character, or a segment that is empty, '.' or '..'. "
            "Rename that object, or give the backups a folder of their own."
        )
    if status := _STATUS.search(text):
        code, reason = re.search(r"<Code>(\w{1,60})</Code>", text), re.search(r"<Message>([^<]+)</Message>", text)
        why = f"the server responded with {status[1].strip()}" + (f" ({code[1]})" if code else "")
        if _FAILED_ABORT.search(text):
            return f"the upload failed, and aborting it failed too: {why}. Allow s3:AbortMultipartUpload."
        sentence = " ".join(html.unescape(reason[1]).split()) if code and reason else ""
        for secret in filter(None, (settings.aws_session_token, settings.aws_secret_key, settings.aws_access_key)):
            sentence = re.sub(rf"(?<!\w){re.escape(secret)}(?!\w)", "***", sentence)
        return f"{why}: {sentence[:300]}" if sentence else why
    causes = {
        "ConnectionRefused": "the connection was refused",
        "dns error": "the host name cannot be resolved",
        "InvalidCertificate": "the server's certificate is not trusted",
        "TimedOut": "the request timed out",
        "redirect": "the bucket is in another region",
        "error sending request": "the connection failed",
    }
    return next((cause for word, cause in causes.items() if word in text), "the response is not a valid S3 response")


class _Ranges(io.RawIOBase):
    """Reads an object as a seekable stream. Each read is a request of its own, so a slow reader causes no timeout."""

    def __init__(self, fetch: Callable[[int, int], memoryview], size_bytes: int) -> None:
        self._fetch = fetch
        self._size_bytes = size_bytes
        self._offset = 0

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        self._offset = max(0, (0, self._offset, self._size_bytes)[whence] + offset)
        return self._offset

    def readinto(self, buffer: Any) -> int:
        end = min(self._offset + min(len(buffer), limits.BUCKET_READ_SIZE_BYTES), self._size_bytes)
        data = self._fetch(self._offset, end) if end > self._offset else b""
        buffer[: len(data)] = data
        self._offset += len(data)
        return len(data)

    def readall(self) -> bytes:
        return b"".join(iter(lambda: self.read(limits.BUCKET_READ_SIZE_BYTES), b""))


class _Rewindable:
    """The chunks of an upload. They can be read again as long as no more than the first part was sent."""

    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._rest = chunks
        first = io.BytesIO()
        while first.tell() < limits.BUCKET_PART_SIZE_BYTES and (chunk := next(chunks, None)) is not None:
            first.write(chunk)
        self.first_part = first.getvalue()
        self._next = next(chunks, None)  # obstore takes one more chunk before it learns how the first part went
        self.is_one_part = self._next is None
        self.has_moved_on = False
        self.is_abandoned = False  # by its writer

    def chunks(self) -> Iterator[bytes]:
        yield self.first_part
        yield self._next or b""
        self.has_moved_on = True
        try:
            yield from self._rest
        except InterruptedError:
            self.is_abandoned = True
            raise


class _Upload:
    """Passes the data of a writer through a bounded queue to obstore's `put`, which runs in another thread.

    `put` is used instead of obstore's own writer because it removes the uploaded parts when its source fails.
    """

    def __init__(self, put: Callable[[Iterator[bytes]], Future[None]]) -> None:
        self._chunks: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
        self._room = threading.Semaphore(2)  # Bounds the queued chunks. None, which marks the end, needs no room.
        self._size_bytes = 0
        self._is_whole = False
        self._request = put(self._source())

    def add(self, data: memoryview) -> None:
        self._size_bytes += data.nbytes
        if self._size_bytes > limits.BUCKET_FILE_SIZE_BYTES_MAX:
            raise StorageFailed(f"a file in a bucket must have at most {limits.BUCKET_FILE_SIZE_BYTES_MAX:,} bytes")
        while not self._room.acquire(timeout=limits.BUCKET_CHECK_MS / 1_000):
            jobs.check()
            if self._request.done():
                self._request.result()  # Raise its error. It cannot have succeeded before its source has ended.
        self._chunks.put(bytes(data))

    def finish(self) -> None:
        self._is_whole = True
        self._chunks.put(None)
        _result(self._request)

    def close(self) -> None:
        self._chunks.put(None)
        wait([self._request], limits.BUCKET_CHECK_MS / 1_000)

    def _source(self) -> Iterator[bytes]:
        for chunk in iter(self._chunks.get, None):
            self._room.release()
            yield chunk
        if not self._is_whole:
            raise InterruptedError
