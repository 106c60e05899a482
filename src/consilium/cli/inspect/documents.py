"""Inspect JSON files such as cards, genesis files, invitations and drafts: decode embedded bytes and redact secrets."""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Mapping
from typing import Any, Final

from consilium.cli.inspect import decoder
from consilium.cli.inspect.decoder import REDACTED_TEXT, ShapeMismatch
from consilium.ledger.errors import Refused

FORMAT_PREFIX: Final = b"consilium-"
"""The prefix of every document's `format` field."""
SECRET_KEYS: Final = frozenset({"passcode", "passphrase", "secret", "seed", "token", "view"})
"""The JSON keys whose values grant access, such as an invitation's seed or a prescription's passcode."""
_FORMAT: Final = re.compile(r"consilium-([a-z-]{1,40})(?:/([0-9]{1,9}))?")


def read(document_bytes: bytes) -> tuple[str, int, dict[str, Any]]:
    """Return a JSON document's kind, version and redacted content.

    Raises `Refused` (`cli.not_ours`, `cli.cut_off`).
    """
    if FORMAT_PREFIX not in document_bytes:
        raise Refused("cli.not_ours", "it looks like JSON, but is not a Consilium document")
    try:
        document = json.loads(document_bytes)
        format_match = _FORMAT.fullmatch(str(document.get("format", "")))
        redacted_document = _decode_object(document)
    except (ValueError, RecursionError) as error:
        error_location = (
            f": line {error.lineno}: {error.msg}" if isinstance(error, json.JSONDecodeError) else ""
        )
        raise Refused("cli.cut_off", f"it starts like JSON, but is not valid JSON{error_location}") from None
    if format_match is None:
        raise Refused("cli.not_ours", "it is JSON, but has no Consilium `format` field")
    version = format_match[2] or document.get("version")
    return (
        format_match[1],
        int(version) if isinstance(version, int | str) and str(version).isdigit() else 1,
        redacted_document,
    )


def _decode_object(json_object: Mapping[str, Any]) -> dict[str, Any]:
    decoded_fields: dict[str, Any] = {}
    for name, field_value in json_object.items():
        decoded_fields[name] = (
            REDACTED_TEXT if name in SECRET_KEYS and field_value else _decode_value(field_value)
        )
        if date := decoder.utc(field_value):
            decoded_fields[f"{name}_utc"] = date
    operation, body = json_object.get("operation", json_object.get("name")), json_object.get("body")
    if isinstance(operation, str) and isinstance(body, str):
        decoded_fields["body"] = _body(operation, body)
    return decoded_fields


def _decode_value(value: Any) -> Any:
    if isinstance(value, dict):
        return _decode_object(value)
    return [_decode_value(element) for element in value] if isinstance(value, list) else value


def _body(operation_name: str, encoded_body: str) -> Any:
    """Decode an operation's body from hexadecimal or base64, or return the text unchanged if that fails."""
    for decode in (bytes.fromhex, lambda encoded_text: base64.b64decode(encoded_text, validate=True)):
        try:
            body = decoder.decode_fields("Operation", (operation_name, decode(encoded_body)))["body"]
        except ShapeMismatch, ValueError:
            continue
        if isinstance(body, dict) and "base64" not in body:
            return body
    return encoded_body
