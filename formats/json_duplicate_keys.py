"""JSON in which a member comes twice: one program reads the first, another the last, and people what they see first.

So what people sign or rely on is refused where it has one. A decoder by itself keeps the last, and says nothing.
"""

from __future__ import annotations

import json
from typing import Any

from consilium.ledger.errors import Refused


def refuse_repeated(raw: bytes, what: str) -> None:
    """Raises Refused `codec.malformed` with the name. Whatever else is wrong with the JSON, its reader finds."""

    def members(pairs: list[tuple[str, Any]]) -> None:
        seen: set[str] = set()
        for name, _ in pairs:
            if name in seen:
                raise Refused("codec.malformed", f"{what} has the member {name[:64]!r} twice")
            seen.add(name)

    try:
        json.loads(raw, object_pairs_hook=members)
    except (ValueError, RecursionError):
        return
