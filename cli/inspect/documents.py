"""Files that are JSON already: cards, genesis, invitations, drafts. What stands in them as bytes is read, and what is
secret left out."""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Mapping
from typing import Any, Final

from consilium.cli.inspect import reading
from consilium.cli.inspect.reading import SECRET_SAID, Unfit
from consilium.ledger.errors import Refused

NAME: Final = b"consilium-"
"""In the `format` of every document."""
SECRET: Final = frozenset({"passcode", "passphrase", "secret", "seed", "token", "view"})
"""Members that let whoever reads them do something: an invitation's seed, what opens a prescription."""
_FORMAT: Final = re.compile(r"consilium-([a-z-]{1,40})(?:/([0-9]{1,9}))?")


def read(text: bytes) -> tuple[str, int, dict[str, Any]]:
    """What the document is, in which version, and what it says. Raises Refused `cli.not_ours`, `cli.cut_off`."""
    if NAME not in text:
        raise Refused("cli.not_ours", "it begins like JSON, and nothing in it names this program")
    try:
        document = json.loads(text)
        named = _FORMAT.fullmatch(str(document.get("format", "")))
        said = _object(document)
    except (ValueError, RecursionError) as error:
        place = f": line {error.lineno}: {error.msg}" if isinstance(error, json.JSONDecodeError) else ""
        raise Refused("cli.cut_off", f"it begins like JSON, and is none{place}") from None
    if named is None:
        raise Refused("cli.not_ours", "it is JSON without a `format` of this program")
    version = named[2] or document.get("version")
    return named[1], int(version) if isinstance(version, int | str) and str(version).isdigit() else 1, said


def _object(value: Mapping[str, Any]) -> dict[str, Any]:
    said: dict[str, Any] = {}
    for name, one in value.items():
        said[name] = SECRET_SAID if name in SECRET and one else _value(one)
        if date := reading.utc(one):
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
    """An operation's body, which stands there as hexadecimal or base64. What is none stays as it is."""
    for decode in (bytes.fromhex, lambda said: base64.b64decode(said, validate=True)):
        try:
            body = reading.structure("Operation", (operation, decode(text)))["body"]
        except (Unfit, ValueError):
            continue
        if isinstance(body, dict) and "base64" not in body:
            return body
    return text
