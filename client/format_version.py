"""Documents of a later day: a JSON file that states a newer version of its format is called newer, and not damaged.

Formats state their version in their name (`consilium-draft/1`), or beside it. Members that a later program adds without
a new version are passed over by whoever reads the file, and stay in it where it is written anew.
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
    """Raises Refused `codec.newer_version` for such a file, and `codec.malformed` where a member comes twice. Whatever
    else is wrong with it, its reader finds."""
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
    """A JSON object as it is to be written, with those members of the file before it that are unknown here."""
    old, new = decode_json(before, dict[str, Any]), decode_json(after, dict[str, Any])
    unknown = {name: value for name, value in old.items() if name not in new}
    return after if not unknown else msgspec.json.format(encode_json({**new, **unknown}), indent=2) + b"\n"
