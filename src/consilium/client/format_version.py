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
        stated = decode_json(raw, _Stated)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return
    name, _, number = known.partition("/")
    if version is None:
        codec.require_known(what, codec.version_named(stated.format, name), int(number))
    elif stated.format == known:
        codec.require_known(what, stated.version, version)


def with_unknown(before: bytes, after: bytes) -> bytes:
    """Return the new JSON object `after`, with any top-level fields that only `before` has preserved."""
    old, new = decode_json(before, dict[str, Any]), decode_json(after, dict[str, Any])
    unknown = {name: value for name, value in old.items() if name not in new}
    return after if not unknown else msgspec.json.format(encode_json({**new, **unknown}), indent=2) + b"\n"
