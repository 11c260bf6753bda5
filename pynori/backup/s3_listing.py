"""Lists a folder of a bucket that obstore cannot list.

S3 allows any key, but obstore fails a whole page on one with an empty, `.` or `..` segment or a control character.
Such a key is never a backup, so this listing skips it. It has to sign its own requests (AWS Signature Version 4).
"""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Iterator
from dataclasses import dataclass, field
from urllib.error import HTTPError
from urllib.parse import quote, unquote_plus, urlencode
from urllib.request import HTTPRedirectHandler, HTTPSHandler, Request
from xml.etree import ElementTree

from pynori import limits
from pynori.backup.destinations_base import Entry
from pynori.runtime.net.address import host_and_path
from pynori.runtime.net.client_context import create_client_context
from pynori.runtime.net.sockets import open_url
from pynori.runtime.scheduling import threads
from pynori.runtime.time.backoff import Backoff
from pynori.runtime.time.clock import SystemClock


@dataclass(frozen=True, slots=True)
class Listing:
    """Lists the folders of the bucket at `url`. `authorities` is PEM certificates to trust besides the system's."""

    url: str
    region: str
    access_key: str = field(repr=False)
    secret_key: str = field(repr=False)
    token: str = field(repr=False)
    authorities: bytes | None

    def entries(self, prefix: str) -> Iterator[Entry]:
        """Yield the entries of a folder. `prefix` is its path with a final `/`, or "" for the top.

        Raises OSError with a message in the form of obstore's, so that the caller can treat both alike.
        """
        query = {"list-type": "2", "delimiter": "/", "encoding-type": "url", "prefix": prefix}
        while True:
            page = ElementTree.fromstring(self._get_patiently(query))
            decode = unquote_plus if page.findtext("{*}EncodingType") == "url" else str
            for element in page.iterfind("{*}CommonPrefixes/{*}Prefix"):
                yield Entry(decode(element.text or "").removeprefix(prefix)[:-1], True)
            for element in page.iterfind("{*}Contents"):
                name = decode(element.findtext("{*}Key", "")).removeprefix(prefix)
                yield Entry(name, False, int(element.findtext("{*}Size", "0")))
            if not (token := page.findtext("{*}NextContinuationToken")):
                return
            query["continuation-token"] = token

    def _get_patiently(self, query: dict[str, str]) -> bytes:
        """Return the body of one page of the listing. After a status of 500 or more, retry with backoff."""
        tls = create_client_context()
        if self.authorities:
            tls.load_verify_locations(cadata=self.authorities.decode("ascii", "ignore"))
        backoff = Backoff(first_ms=100, longest_ms=15_000)  # as obstore's
        waited_ms = 0.0
        while True:
            try:
                with open_url(
                    self._signed(query), limits.BUCKET_TIMEOUT_MS, HTTPSHandler(context=tls), _NoRedirects()
                ) as response:
                    return bytes(response.read(limits.BUCKET_READ_SIZE_BYTES))
            except HTTPError as error:
                if error.code < 500 or waited_ms >= limits.BUCKET_RETRY_MS_MAX:
                    body = error.read(limits.BUCKET_READ_SIZE_BYTES).decode(errors="replace")
                    raise OSError(f"status code: {error.code} {error.reason}: {body}") from None
            pause_ms = backoff.next_ms()
            threads.sleep(pause_ms)
            waited_ms += pause_ms

    def _signed(self, query: dict[str, str]) -> Request:
        """Return the GET request for a query, signed with AWS Signature Version 4."""
        host, path = host_and_path(self.url)
        time = f"{SystemClock().now():%Y%m%dT%H%M%SZ}"
        query_text = urlencode(sorted(query.items()), quote_via=quote)
        empty_body_hash = hashlib.sha256().hexdigest()
        headers = {"host": host, "x-amz-content-sha256": empty_body_hash, "x-amz-date": time}
        if self.token:
            headers["x-amz-security-token"] = self.token
        header_lines = "".join(f"{name}:{value}\n" for name, value in headers.items())
        signed = ";".join(headers)
        canonical = "\n".join(("GET", path or "/", query_text, header_lines, signed, empty_body_hash))
        scope = f"{time[:8]}/{self.region}/s3/aws4_request"
        string_to_sign = "\n".join(("AWS4-HMAC-SHA256", time, scope, hashlib.sha256(canonical.encode()).hexdigest()))
        signature = f"AWS4{self.secret_key}".encode()
        for part in (*scope.split("/"), string_to_sign):
            signature = hmac.digest(signature, part.encode(), "sha256")
        credential = f"Credential={self.access_key}/{scope}, SignedHeaders={signed}, Signature={signature.hex()}"
        return Request(
            f"{self.url}?{query_text}", headers=headers | {"authorization": f"AWS4-HMAC-SHA256 {credential}"}
        )


class _NoRedirects(HTTPRedirectHandler):
    """Refuses redirects, so that the credentials go to the configured endpoint and nowhere else."""

    def redirect_request(self, *_: object, **__: object) -> None:
        return None
