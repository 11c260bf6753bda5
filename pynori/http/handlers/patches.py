"""Patches of single documents: by a script, or by JSON Patch."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec

from pynori.documents.json_patch import JsonPatch
from pynori.documents.patch import (
    CREATED,
    DOCUMENT_DOES_NOT_EXIST,
    SKIPPED,
    PatchCommand,
    PatchResult,
)
from pynori.documents.requests import Results
from pynori.documents.view import is_large_document
from pynori.errors import InvalidArgument, InvalidJson
from pynori.http.batch.batch_command import RAW_NAMES, ScriptBody
from pynori.http.core.conditions import needs_version, with_version
from pynori.http.core.request import Request
from pynori.http.core.response import Reply, Response, encode_json
from pynori.http.handlers.documents import stored_version
from pynori.limits import LOOP_BODY_SIZE_BYTES_MAX
from pynori.runtime.scheduling import gil


class PatchBody(msgspec.Struct):
    """The body of a patch."""

    Patch: ScriptBody
    PatchIfMissing: ScriptBody | None = None


decode_patch = msgspec.json.Decoder(PatchBody).decode


def patch(request: Request) -> Reply:
    """Patch a document with a script. `test` writes nothing, `debug` returns what the script did."""
    return run_patch(request, script_command, request.flag("test") or request.flag("debug"))


def json_patch(request: Request) -> Reply:
    """Patch a document with the operations of a JSON Patch."""
    return run_patch(request, json_command, False)


def script_command(request: Request) -> PatchCommand:
    try:
        body = gil.decoded(decode_patch, request.body, RAW_NAMES)
    except msgspec.ValidationError as error:
        raise InvalidArgument(f'the patch must have the form {{"Patch": {{"Script": ...}}}}: {error}') from None
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise InvalidJson(f"the request body is not valid JSON: {error}") from None
    return PatchCommand(
        request.required("id"),
        body.Patch.as_script(),
        None if body.PatchIfMissing is None else body.PatchIfMissing.as_script(),
        expected_change_vector=request.etag(b"if-match"),
        skip_on_mismatch=request.flag("skippatchifchangevectormismatch"),
        is_test=request.flag("test"),
    )


def json_command(request: Request) -> PatchCommand:
    return PatchCommand(
        request.required("id"), JsonPatch.parse(request.body), expected_change_vector=request.etag(b"if-match")
    )


def run_patch(request: Request, command_of: Callable[[Request], PatchCommand], is_debug: bool) -> Reply:
    """Run the command that `command_of` parses from the request. Large bodies and documents are handled in a thread."""
    database = request.open_database().database
    if needs_version(request):
        again = partial(run_patch, command_of=command_of, is_debug=is_debug)
        return with_version(request, again, partial(stored_version, database, request.required("id")))

    async def respond(prepared: asyncio.Future[Results], is_large: bool) -> Response:
        (result,) = await prepared
        assert isinstance(result, PatchResult)
        is_large = is_large or len(result.document or b"") > LOOP_BODY_SIZE_BYTES_MAX  # a short script can make it so
        return await gil.run(is_large, partial(patch_answer, result, is_debug))

    async def large() -> Response:
        return await respond(database.prepare([await asyncio.to_thread(command_of, request)]), True)

    if len(request.body) > LOOP_BODY_SIZE_BYTES_MAX or is_large_document(database, request.text("id")):
        return large()
    return respond(database.prepare([command_of(request)]), False)


def patch_answer(result: PatchResult, is_debug: bool, more: dict[str, Any] | None = None) -> Response:
    """Return the response to a patch. `more` has further members for its body."""
    if result.status in (DOCUMENT_DOES_NOT_EXIST, SKIPPED):
        return Response(404 if result.status == DOCUMENT_DOES_NOT_EXIST else 304)
    members = {
        "Status": encode_json(result.status),
        "ModifiedDocument": result.modified_document() or b"null",
        "OriginalDocument": (result.original if is_debug else None) or b"null",
        "Debug": encode_json(debug_shape(result) if is_debug else None),
    }
    if more:
        members |= {name: encode_json(value) for name, value in more.items()}
    if result.change_vector:
        members["ChangeVector"] = encode_json(result.change_vector)
        members["LastModified"] = encode_json(result.last_modified)
        members["Collection"] = encode_json(result.collection)
    return Response(201 if result.status == CREATED else 200, gil.joined_object(members))


def debug_shape(result: PatchResult) -> dict[str, Any]:
    """What a script printed, loaded and wrote."""
    puts = [{"Id": write.id, "Data": write.body} for write in result.writes if write.kind == "put"]
    return {
        "Info": list(result.output),
        "Actions": {
            "PutDocument": puts,
            "LoadDocument": list(result.loads),
            "DeleteDocument": [write.id for write in result.writes if write.kind == "del"],
        },
    }
