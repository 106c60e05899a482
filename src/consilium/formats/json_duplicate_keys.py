"""Reject JSON objects with duplicate keys, because parsers and human readers disagree about which value wins.

Use this check for any document that a user signs or relies on. Ordinary decoders silently keep the last value.
"""

from __future__ import annotations

import json
from typing import Any

from consilium.ledger.errors import Refused


def refuse_repeated(raw: bytes, what: str) -> None:
    """Check that no object in a JSON document repeats a key. Other syntax errors are left to the caller's parser.

    Args:
        raw: The JSON document.
        what: A description of the document for the error message.

    Raises:
        Refused: `codec.malformed`, naming the repeated key.
    """

    def check_members(pairs: list[tuple[str, Any]]) -> None:
        seen_names: set[str] = set()
        for name, _ in pairs:
            if name in seen_names:
                raise Refused("codec.malformed", f"{what} has the duplicate key {name[:64]!r}")
            seen_names.add(name)

    try:
        json.loads(raw, object_pairs_hook=check_members)
    except ValueError, RecursionError:
        return
