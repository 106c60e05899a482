"""Parse JSON-RPC 2.0 requests and encode responses, without I/O.

Parsing is strict: UTF-8 only, with no NaN, Infinity, duplicate keys or lone surrogates. One pass over the raw bytes
limits tokens and depth before a tree is built, so eight megabytes of `[]` cost almost nothing. Each error says what
to change and carries its catalogue entry.

Source: JSON-RPC 2.0 specification, www.jsonrpc.org/specification; RFC 8259 (JSON).
"""

from __future__ import annotations

import json
import re
from collections import Counter
from dataclasses import dataclass
from typing import Any, Final, NoReturn

import msgspec

from consilium.client.rpc.values import (
    ErrorData,
    encode_json,
)
from consilium.ledger.catalogue import CATALOGUE
from consilium.ledger.errors import Refused

PARSE_ERROR: Final = -32700
INVALID_REQUEST: Final = -32600
METHOD_NOT_FOUND: Final = -32601
INVALID_PARAMS: Final = -32602
INTERNAL_ERROR: Final = -32603
REFUSED: Final = -32000
"""The server-defined error: the catalogue's code is in its data."""

DEPTH_MAX: Final = 16
TOKENS_MAX: Final = 40_000
"""The maximum number of strings, brackets, braces, commas and colons in a message, which bounds its parsed size."""
ID_CHARS_MAX: Final = 128
ID_ABSOLUTE_MAX: Final = 2**63 - 1
METHOD_CHARS_MAX: Final = 64
QUOTED_CHARS_MAX: Final = 80

_MEMBERS: Final = frozenset({"jsonrpc", "method", "params", "id"})
# An unterminated string runs to the end (`\\?\Z`): without that, each of its quotes would start a scan anew.
_STRUCTURE: Final = re.compile(rb'"(?:[^"\\]++|\\.)*+(?:"|\\?\Z)|([\[{])|([\]}])|[,:]', re.DOTALL)
_NO_MARKS: Final = bytes(byte for byte in range(256) if byte not in b'"[]{},:')
_SURROGATE: Final = re.compile(rb"\\u[dD][89a-fA-F]")

_PHRASES: Final = {
    PARSE_ERROR: ("Parse error", "rpc.parse_error"),
    INVALID_REQUEST: ("Invalid Request", "rpc.invalid_request"),
    METHOD_NOT_FOUND: ("Method not found", "rpc.unknown_method"),
    INVALID_PARAMS: ("Invalid params", "rpc.invalid_params"),
    INTERNAL_ERROR: ("Internal error", "rpc.internal"),
}

Id = str | int | None


@dataclass(frozen=True, slots=True)
class Call:
    """One request. A notification (`notification`) gets no answer, not even an error."""

    method: str
    params: dict[str, Any] | list[Any]
    id: Id
    notification: bool


class ErrorObject(msgspec.Struct, frozen=True):
    """The specification's error object."""

    code: int
    message: str
    data: ErrorData


class ErrorResponse(msgspec.Struct, frozen=True):
    """A JSON-RPC error response."""

    error: ErrorObject
    id: Id
    jsonrpc: str = "2.0"


class ResultResponse(msgspec.Struct, frozen=True):
    """A JSON-RPC success response. The result is already encoded, so its size is known before sending."""

    result: msgspec.Raw
    id: Id
    jsonrpc: str = "2.0"


Response = ErrorResponse | ResultResponse


@dataclass(frozen=True, slots=True)
class Message:
    """The contents of one body or frame, in order: valid calls, and error responses for invalid items."""

    items: tuple[Call | ErrorResponse, ...]
    batch: bool


class Fault(Exception):
    """An error that the JSON-RPC specification defines."""

    def __init__(self, code: int, detail: str) -> None:
        self.code = code
        self.detail = detail
        super().__init__(code, detail)


def fault_response(code: int, detail: str, request_id: Id) -> ErrorResponse:
    """Build a response for a standard JSON-RPC error. `detail` says what to change."""
    phrase, error_code = _PHRASES[code]
    catalogue_entry = CATALOGUE[error_code]
    error_data = ErrorData(error_code, catalogue_entry.cause, catalogue_entry.remedy, detail)
    return ErrorResponse(
        ErrorObject(code, f"{phrase}: {detail or catalogue_entry.cause}", error_data), request_id
    )


def refusal_response(refusal: Refused, request_id: Id) -> ErrorResponse:
    """Build a response for a catalogue error, including `retry_after_ms` if it has one."""
    return ErrorResponse(ErrorObject(REFUSED, str(refusal), refusal_data(refusal)), request_id)


def refusal_data(refusal: Refused) -> ErrorData:
    """Return an error's catalogue entry and detail as response data."""
    cause, remedy = refusal.entry
    retry_after_ms: int | None = getattr(refusal, "retry_after_ms", None)
    return ErrorData(refusal.code, cause, remedy, refusal.detail, retry_after_ms)


def parse(raw: bytes, batch_requests_max: int) -> Message:
    """Parse a body or frame. This never raises; invalid items become error responses in the result."""
    try:
        document = _read(raw)
    except Fault as fault:
        return Message((fault_response(fault.code, fault.detail, None),), batch=False)
    if not isinstance(document, list):
        return Message((_parse_call(document),), batch=False)
    if not document:
        return Message((fault_response(INVALID_REQUEST, "the batch is empty", None),), batch=False)
    if len(document) > batch_requests_max:
        detail = f"a batch of {len(document)} requests; at most {batch_requests_max} are allowed: send several batches"
        return Message((fault_response(INVALID_REQUEST, detail, None),), batch=False)
    return Message(tuple(_parse_call(request) for request in document), batch=True)


def encode_answer(responses: list[Response], batch: bool) -> bytes | None:
    """Return the bytes to send back, or None if the message contained only notifications."""
    if not responses:
        return None
    return encode_json(responses if batch else responses[0])


def encode_notification(method: str, params: Any) -> bytes:
    """Encode a notification from the node."""
    return encode_json({"jsonrpc": "2.0", "method": method, "params": params})


def quoted(text: str) -> str:
    """Quote untrusted text for an error message, truncated and escaped."""
    escaped = ascii(text[:QUOTED_CHARS_MAX])
    return escaped if len(text) <= QUOTED_CHARS_MAX else f"{escaped}…"


def _read(raw: bytes) -> Any:
    _check_limits(raw)
    try:
        document = json.loads(raw.decode("utf-8"), object_pairs_hook=_object, parse_constant=_constant)
        if b"\\" in raw and _SURROGATE.search(raw):
            json.dumps(document, ensure_ascii=False).encode("utf-8")
    except json.JSONDecodeError as error:
        detail = (
            f"{error.msg} (line {error.lineno}, column {error.colno})" if raw.strip() else "the body is empty"
        )
        raise Fault(PARSE_ERROR, detail) from None
    except UnicodeDecodeError as error:
        raise Fault(PARSE_ERROR, f"the byte at offset {error.start} is not UTF-8") from None
    except UnicodeEncodeError:
        raise Fault(PARSE_ERROR, "a string has half of a surrogate pair") from None
    except (ValueError, RecursionError) as error:
        raise Fault(PARSE_ERROR, str(error)) from None
    return document


def _check_limits(raw: bytes) -> None:
    punctuation = raw.translate(None, _NO_MARKS)
    if len(punctuation) <= TOKENS_MAX and punctuation.count(b"[") + punctuation.count(b"{") <= DEPTH_MAX:
        return  # Most messages are within the limits even if punctuation inside strings is counted.
    depth = 0
    for count, match in enumerate(_STRUCTURE.finditer(raw)):
        group_index = match.lastindex
        if group_index == 1:
            depth += 1
            if depth > DEPTH_MAX:
                raise Fault(INVALID_REQUEST, f"nested more than {DEPTH_MAX} deep")
        elif group_index == 2:
            depth -= 1
        if count >= TOKENS_MAX:
            raise Fault(
                INVALID_REQUEST,
                f"more than {TOKENS_MAX} strings, brackets, commas and colons: split the message",
            )


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members = dict(pairs)
    if len(members) != len(pairs):
        (duplicate_name, _), *_ = Counter(name for name, _ in pairs).most_common(1)
        raise ValueError(f"the member {quoted(duplicate_name)} appears twice in an object")
    return members


def _constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not a JSON value")


def _parse_call(request: Any) -> Call | ErrorResponse:
    if not isinstance(request, dict):
        return fault_response(INVALID_REQUEST, "a request must be an object or a batch of objects", None)
    request_id = request.get("id")
    if isinstance(request_id, bool) or not isinstance(request_id, str | int | None):
        return fault_response(INVALID_REQUEST, "`id` must be a string, an integer or null", None)
    if isinstance(request_id, str) and len(request_id) > ID_CHARS_MAX:
        return fault_response(INVALID_REQUEST, f"`id` has more than {ID_CHARS_MAX} characters", None)
    if isinstance(request_id, int) and abs(request_id) > ID_ABSOLUTE_MAX:
        return fault_response(INVALID_REQUEST, f"`id` is beyond {ID_ABSOLUTE_MAX}", None)
    problem = _problem(request)
    if problem:
        return fault_response(INVALID_REQUEST, problem, request_id)
    params = request.get("params", {})
    return Call(request["method"], params, request_id, notification="id" not in request)


def _problem(request: dict[str, Any]) -> str:
    if request.get("jsonrpc") != "2.0":
        return '`jsonrpc` must be "2.0"'
    method = request.get("method")
    if not isinstance(method, str):
        return "`method` must be a string"
    if len(method) > METHOD_CHARS_MAX:
        return f"`method` has more than {METHOD_CHARS_MAX} characters"
    if not isinstance(request.get("params", {}), dict | list):
        return "`params` must be an object or an array; omit it if there are none"
    unknown_member = next((name for name in request if name not in _MEMBERS), None)
    return f"unknown member {quoted(unknown_member)}" if unknown_member is not None else ""
