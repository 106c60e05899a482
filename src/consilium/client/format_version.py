"""Detect JSON files with a newer format version, so that they are reported as newer and not as corrupt.

A format states its version in its name (`consilium-draft/1`) or in a separate field. Fields that a later release
adds without a new version are ignored on reading and preserved on rewriting.
"""

from __future__ import annotations

from typing import Any

import msgspec

from consilium.client.rpc.values import decode_json, encode_json
from consilium.formats.json_duplicate_keys import refuse_repeated
from consilium.ledger import codec


class _Stated(msgspec.Struct, frozen=True):
    format: str = ""
    version: int = 0


def refuse_newer(raw: bytes, what: str, known: str, version: int | None = None) -> None:
    """Check a JSON file's format version, leaving other errors to its parser.

    Raises Refused `codec.newer_version` if the version is newer than `known`, and `codec.malformed` for a duplicate
    key.
    """
    refuse_repeated(raw, what)
    try:
        declared_format = decode_json(raw, _Stated)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return
    name, _, version_text = known.partition("/")
    if version is None:
        codec.require_known(what, codec.parse_format_version(declared_format.format, name), int(version_text))
    elif declared_format.format == known:
        codec.require_known(what, declared_format.version, version)


def with_unknown(old_json: bytes, new_json: bytes) -> bytes:
    """Return `new_json`, with any top-level fields that only `old_json` has added to it."""
    old_fields, new_fields = decode_json(old_json, dict[str, Any]), decode_json(new_json, dict[str, Any])
    unknown_fields = {name: value for name, value in old_fields.items() if name not in new_fields}
    return (
        new_json
        if not unknown_fields
        else msgspec.json.format(encode_json({**new_fields, **unknown_fields}), indent=2) + b"\n"
    )
