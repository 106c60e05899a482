"""A public draw, as RFC 3797 has it: which sites or participants a monitor visits, so that nobody can have chosen them.

The sources are numbers that nobody knows beforehand and everybody finds afterwards, such as a lottery's.

Source: RFC 3797, sections 4 and 6.
"""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import md5

_INDEX_BYTES = 2


def key_of(sources: Sequence[Sequence[int]]) -> bytes:
    """What the sources make together: each sorted, every number with a full stop, ended by a slash."""
    return "".join("".join(f"{one}." for one in sorted(source)) + "/" for source in sources).encode()


def draw(among: int, chosen: int, sources: Sequence[Sequence[int]]) -> list[tuple[str, int]]:
    """So many of the numbers from 1 to `among`, in the order in which they were drawn, each with its digest."""
    left = list(range(1, among + 1))
    key, found = key_of(sources), []
    for number in range(min(chosen, among)):
        index = number.to_bytes(_INDEX_BYTES, "big")
        digest = md5(index + key + index, usedforsecurity=False)
        at = int.from_bytes(digest.digest(), "big") % len(left)
        found.append((digest.hexdigest().upper(), left.pop(at)))
    return found
