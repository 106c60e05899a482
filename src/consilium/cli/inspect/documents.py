"""Inspect JSON files such as cards, genesis files, invitations and drafts: decode embedded bytes and redact secrets."""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Mapping
from typing import Any, Final

from consilium.cli.inspect import decoder
from consilium.cli.inspect.decoder import SECRET_SAID, ShapeMismatch
from consilium.ledger.errors import Refused

NAME: Final = b"consilium-"
"""The prefix of every document's `format` field."""
SECRET: Final = frozenset({"passcode", "passphrase", "secret", "seed", "token", "view"})
"""The JSON keys whose values grant access, such as an invitation's seed or a prescription's passcode."""
_FORMAT: Final = re.compile(r"consilium-([a-z-]{1,40})(?:/([0-9]{1,9}))?")


def read(text: bytes) -> tuple[str, int, dict[str, Any]]:
    """Return a JSON document's kind, version and redacted content.

    Raises `Refused` (`cli.not_ours`, `cli.cut_off`).
    """
    if NAME not in text:
        raise Refused("cli.not_ours", "it looks like JSON, but is not a Consilium document")
    try:
        document = json.loads(text)
        named = _FORMAT.fullmatch(str(document.get("format", "")))
        said = _object(document)
    except (ValueError, RecursionError) as error:
        place = f": line {error.lineno}: {error.msg}" if isinstance(error, json.JSONDecodeError) else ""
        raise Refused("cli.cut_off", f"it starts like JSON, but is not valid JSON{place}") from None
    if named is None:
        raise Refused("cli.not_ours", "it is JSON, but has no Consilium `format` field")
    version = named[2] or document.get("version")
    return named[1], int(version) if isinstance(version, int | str) and str(version).isdigit() else 1, said


def _object(value: Mapping[str, Any]) -> dict[str, Any]:
    said: dict[str, Any] = {}
    for name, one in value.items():
        said[name] = SECRET_SAID if name in SECRET and one else _value(one)
        if date := decoder.utc(one):
            said[f"{name}_utc"] = date
    operation, body = value.get("operation", value.get("name")), value.get("body")
    if isinstance(operation, str) and isinstance(body, str):
        said["body"] = _body(operation, body)
    return said


def _value(value: Any) -> Any:
    if isinstance(value, dict):
        return _object(value)
    return [_value(one) for one in value] if isinstance(value, list) else value


def _body(operation: str, text: str) -> Any:
    """Decode an operation's body from hexadecimal or base64, or return the text unchanged if that fails."""
    for decode in (bytes.fromhex, lambda said: base64.b64decode(said, validate=True)):
        try:
            body = decoder.structure("Operation", (operation, decode(text)))["body"]
        except (ShapeMismatch, ValueError):
            continue
        if isinstance(body, dict) and "base64" not in body:
            return body
    return text
