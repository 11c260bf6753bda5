"""The routes that upload, download and delete attachments, one or many at a time.

Uploads are streamed. A small download is read at once, and a large one is streamed. A download may ask for a range of
bytes. The *content* of an attachment is its bytes, which are stored apart from its name and found by their hash.
"""

from __future__ import annotations

import asyncio
import re
from binascii import b2a_base64
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing, closing
from typing import Literal
from urllib.parse import quote

import msgspec
from pynori_core.base import EngineError
from pynori_core.documents import DocumentSnapshot

from pynori.documents.attachments import (
    Attachment,
    check_texts,
    delete_attachment,
    find_attachment,
    find_in_revision,
    put_attachment,
)
from pynori.documents.contents import Content, Contents, read_content
from pynori.documents.database import Database
from pynori.documents.uploads import Uploads, check_size
from pynori.errors import Corrupt, InvalidArgument, LimitExceeded, from_engine, with_our_errors
from pynori.http.core import official_clients
from pynori.http.core.conditions import expected_version, needs_version
from pynori.http.core.multipart import Parts
from pynori.http.core.request import Request
from pynori.http.core.resending import refuse_drained_stream
from pynori.http.core.response import (
    Answer,
    Deferred,
    Reply,
    Response,
    StreamResponse,
    encode_json,
    etag_field,
    field,
    field_value,
    json_response,
)
from pynori.limits import (
    DOCUMENTS_PER_REQUEST_MAX,
    LOOP_BODY_SIZE_BYTES_MAX,
    LOOP_EXTENSIONS_MAX,
)
from pynori.server.base.bodies import not_supported

RANGE = re.compile(rb"bytes=\s*(\d{0,19})-(\d{0,19})\s*", re.IGNORECASE)
NEEDS_ENCODING = re.compile(r"[^A-Za-z0-9_.~-]")
# Whatever a user has stored, a browser saves it, and runs nothing of it under this server's name.
CONTENT_FIELDS = (
    b"Content-Disposition: attachment; filename=\"%b\"; filename*=UTF-8''%b\r\n"
    b"Attachment-Hash: %b\r\n"
    b"Attachment-Size: %d\r\n"
    b"Accept-Ranges: bytes\r\n"
    b"X-Content-Type-Options: nosniff\r\n"
    b"Content-Security-Policy: sandbox\r\n"
)
Span = tuple[Content, int, int]  # with the offsets of its start and its end
Finder = Callable[[DocumentSnapshot, str, str], Attachment | None]  # by the id and the name


class Source(msgspec.Struct, rename="pascal"):
    """Whose attachment a POST asks for."""

    type: Literal["Document", "Revision"]
    change_vector: str | None = None


class NamedAttachment(msgspec.Struct, rename="pascal"):
    """One attachment among many."""

    document_id: str
    name: str


class AttachmentList(msgspec.Struct, rename="pascal"):
    """The body of a request about many attachments."""

    attachments: list[NamedAttachment]
    attachment_type: Literal["Document"] = "Document"


async def put(request: Request) -> Response:
    """Store the body as an attachment of a document."""
    database = request.open_database().database
    id, name, content_type = request.required("id"), request.required("name"), request.text("contenttype")
    check_texts(id, name, content_type)
    is_form = _is_form_of_python_client(request)
    if not is_form:
        check_size(int(request.fields.get(b"content-length", b"0")))
    if "remoteat" in request.query:
        raise not_supported("remoteAt", "attachments in remote storage")
    assert request.stream is not None
    with closing(Uploads(database.contents)) as uploads:
        if is_form:
            await _upload_only_part(Parts(request.stream, request.fields[b"content-type"]), uploads)
        else:
            while piece := await request.stream.read():
                await uploads.write(piece)
        upload = await uploads.finish()
        if not is_form:  # The client sends bytes whole each time.
            refuse_drained_stream(request, name, content_type, upload.content.size_bytes)
        command = put_attachment(id, name, content_type, upload, expected(request))
        await uploads.store()
        (result,) = await database.extend(command)
    return json_response(described(id, Attachment.written(result)), 201)


def _is_form_of_python_client(request: Request) -> bool:
    """Return whether the body is the form in which RavenDB's Python client wraps a content that it got as `bytes`.

    That client names the attachment's own type only in the query, and sends a stream without this header field.
    """
    is_form = request.fields.get(b"content-type", b"").startswith(b"multipart/form-data;")
    return is_form and official_clients.is_python(request.fields)


async def _upload_only_part(parts: Parts, uploads: Uploads) -> None:
    if not await parts.next():
        raise InvalidArgument("the form must have the attachment as its only part, got no part")
    async for piece in parts.pieces():
        await uploads.write(piece)
    if await parts.next():
        raise InvalidArgument("the form must have the attachment as its only part, got several")


def delete(request: Request) -> Reply:
    """Delete an attachment."""
    command = delete_attachment(request.required("id"), request.required("name"), expected(request))
    return Deferred(request.open_database().database.extend(command), lambda results: Response(204))


def expected(request: Request) -> str | None:
    """The change vector that a write expects of its attachment. Raises: PreconditionFailed."""
    if not needs_version(request):
        return request.etag(b"if-match")
    with closing(request.open_database().database.snapshot()) as snapshot:
        attachment = find_attachment(snapshot, request.required("id"), request.required("name"))
    return expected_version(request, "" if attachment is None else attachment.change_vector)


def get(request: Request) -> Reply:
    """Return the content of an attachment, or a range of it."""
    return download(request, find_attachment)


def post(request: Request) -> Reply:
    """Return the content that an attachment has in a revision."""
    source = request.decoded(Source)
    if source.type == "Document":
        return get(request)
    change_vector = source.change_vector
    if not change_vector:
        raise InvalidArgument("the body must name the revision in 'ChangeVector'")
    return download(request, lambda snapshot, id, name: find_in_revision(snapshot, id, name, change_vector))


def get_many(request: Request) -> Reply:
    """Return a JSON object that lists those of the named attachments that exist, followed by their contents."""
    database = request.open_database().database
    named = named_attachments(request)
    if len(named) <= LOOP_EXTENSIONS_MAX and not database.cold_reads.are_likely:
        response = joined_response(database, named)
        if response is not None:
            return response
    return stream_many(database, named)


@with_our_errors
def joined_response(database: Database, named: Sequence[NamedAttachment]) -> Response | None:
    """Return the listing and the contents as one body, which costs far less than a stream. None: they are large."""
    with DocumentSnapshot(database.store) as snapshot:
        listing, contents = find_many(snapshot, named)
        if sum([content.size_bytes for content in contents]) > LOOP_BODY_SIZE_BYTES_MAX:
            return None
        response = Response(200, b"".join([listing, *[read_content(snapshot, content) for content in contents]]))
    response.is_encodable = False
    return response


async def stream_many(database: Database, named: Sequence[NamedAttachment]) -> StreamResponse:
    """Stream the listing and the contents of large attachments.

    The contents are found and pinned without yielding to the event loop, so that none is cleaned up in between.
    """
    with closing(database.snapshot()) as snapshot:
        listing, contents = find_many(snapshot, named)
    return await stream(database.contents, listing, [(content, 0, content.size_bytes) for content in contents])


def find_many(snapshot: DocumentSnapshot, named: Sequence[NamedAttachment]) -> tuple[bytes, list[Content]]:
    """Return the JSON that lists those of the named attachments that exist, and their contents."""
    details = []
    contents = []
    for wanted in named:
        attachment = find_attachment(snapshot, wanted.document_id, wanted.name)
        if attachment is not None:
            details.append(described(wanted.document_id, attachment))
            contents.append(attachment.content)
    return encode_json({"AttachmentsMetadata": details}), contents


def delete_many(request: Request) -> Reply:
    """Delete the named attachments in one transaction."""
    commands = [delete_attachment(attachment.document_id, attachment.name) for attachment in named_attachments(request)]
    return Deferred(request.open_database().database.extend(*commands), lambda results: Response(200))


def named_attachments(request: Request) -> list[NamedAttachment]:
    named = request.decoded(AttachmentList).attachments
    if len(named) > DOCUMENTS_PER_REQUEST_MAX:
        limit = f"DOCUMENTS_PER_REQUEST_MAX ({DOCUMENTS_PER_REQUEST_MAX})"
        raise LimitExceeded(f"the request names more attachments than {limit}")
    return named


def described(id: str, attachment: Attachment) -> dict[str, object]:
    return {**attachment.detail(), "DocumentId": id, "RemoteParameters": None}


def download(request: Request, find: Finder) -> Reply:
    database = request.open_database().database
    response = None if database.cold_reads.are_likely else small_download(request, database, find)
    return response or slow_download(request, database, find)


def small_download(request: Request, database: Database, find: Finder) -> Response | None:
    """Return the whole response to a download, or None if the content is large. Any thread may call it."""
    try:
        with DocumentSnapshot(database.store) as snapshot:
            response, span = planned(request, find(snapshot, request.required("id"), request.required("name")))
            if span is None:
                return response
            content, start, end = span
            if content.size_bytes > LOOP_BODY_SIZE_BYTES_MAX:
                return None
            response.body = read_content(snapshot, content)[start:end]
    except EngineError as error:
        raise from_engine(error) from error
    response.is_encodable = False
    return response


async def slow_download(request: Request, database: Database, find: Finder) -> Answer:
    """Serve a download that is large, or that may have to wait for the disk."""
    if database.cold_reads.are_likely and (small := await asyncio.to_thread(small_download, request, database, find)):
        return small
    with closing(database.snapshot()) as snapshot:
        head, span = planned(request, find(snapshot, request.required("id"), request.required("name")))
    if span is None:
        return head
    answer = await stream(database.contents, b"", [span])
    answer.status, answer.fields, answer.content_type = head.status, head.fields, head.content_type
    return answer


def planned(request: Request, attachment: Attachment | None) -> tuple[Response, Span | None]:
    """Return the response without its body, and the span of the content that belongs in it, if any."""
    if attachment is None:
        return Response(404), None
    fields = etag_field(attachment.change_vector)
    if request.has_cached(attachment.change_vector):
        return Response(304, fields=fields), None
    content = attachment.content
    wanted = wanted_range(request, attachment) if b"range" in request.fields else None
    start, end = wanted or (0, content.size_bytes)
    if wanted is not None:
        if start >= end:
            return Response(416, fields=fields + field("Content-Range", f"bytes */{content.size_bytes}")), None
        fields += field("Content-Range", f"bytes {start}-{end - 1}/{content.size_bytes}")
    file_name = encode_file_name(attachment.name)
    fields += CONTENT_FIELDS % (file_name, file_name, b2a_base64(content.digest, newline=False), content.size_bytes)
    # Clients read an empty field for an attachment without a type. To a listener, b"" stands for no field.
    content_type = field_value(attachment.content_type).encode("ascii") or b" "
    return Response(200 if wanted is None else 206, b"", fields, content_type), (content, start, end)


def encode_file_name(name: str) -> bytes:
    """Return the part of an attachment's name after its last slash, percent-encoded for a header."""
    file_name = name.rpartition("/")[2]
    if NEEDS_ENCODING.search(file_name):
        file_name = quote(file_name, safe="")
    return file_name.encode("ascii")


def wanted_range(request: Request, attachment: Attachment) -> tuple[int, int] | None:
    """Start and end of the one range that a request asks for; None: it gets everything, as RFC 9110 allows."""
    match = RANGE.fullmatch(request.fields[b"range"])
    if match is None or request.etag(b"if-range") not in (None, attachment.change_vector):
        return None
    (first, last), size_bytes = match.groups(), attachment.content.size_bytes
    if not first:
        return (max(0, size_bytes - int(last)), size_bytes) if last else None
    if not last:
        return int(first), size_bytes
    return (int(first), min(int(last) + 1, size_bytes)) if int(first) <= int(last) else None


async def stream(contents: Contents, beginning: bytes, spans: Sequence[Span]) -> StreamResponse:
    """Return a response that streams `beginning` and then the spans. Raises Corrupt if a content is missing.

    The contents are pinned from now on, so the response stays complete even if the attachments are deleted.
    """
    named = [content for content, _, _ in spans]

    async def pieces() -> AsyncGenerator[bytes]:
        with contents.held(named):
            for lost in await contents.missing(named):
                raise Corrupt(f"the content with the hash {lost.hash} is missing. Store the file again.")
            yield b""
            yield beginning
            for span in spans:
                async with aclosing(contents.read(*span)) as chunks:
                    async for chunk in chunks:
                        yield chunk

    started = pieces()
    await anext(started)  # Run up to the first `yield`, which pins the contents and checks that they exist.
    return StreamResponse(started, size_bytes=len(beginning) + sum(end - start for _, start, end in spans))
