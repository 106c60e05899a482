"""Publicly verifiable random selection, for example of the sites or participants that a monitor visits.

The sources are numbers that are unpredictable beforehand and public afterwards, such as lottery results.

Source: RFC 3797, sections 4 and 6.
"""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import md5

_INDEX_BYTES = 2


def key_of(sources: Sequence[Sequence[int]]) -> bytes:
    """Build the RFC 3797 key: each source sorted, with a full stop after each number and a final slash."""
    return "".join("".join(f"{number}." for number in sorted(source)) + "/" for source in sources).encode()


def draw(among: int, chosen: int, sources: Sequence[Sequence[int]]) -> list[tuple[str, int]]:
    """Select `chosen` numbers from 1 to `among`, and return each with its digest in selection order."""
    candidates = list(range(1, among + 1))
    key, selections = key_of(sources), []
    for number in range(min(chosen, among)):
        index = number.to_bytes(_INDEX_BYTES, "big")
        digest = md5(index + key + index, usedforsecurity=False)
        position = int.from_bytes(digest.digest(), "big") % len(candidates)
        selections.append((digest.hexdigest().upper(), candidates.pop(position)))
    return selections
