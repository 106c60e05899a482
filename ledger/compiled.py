"""The compiled path: the loops of a block that are mostly hashing, and the curve arithmetic of sealed records, as
machine code, where its wheel is installed.

Python says what is right. Each hashing loop is the twin of one in `crypto`, `merkle` or `trie`, and gives the same
bytes, so that nodes with and without the wheel agree and keep the same files. It neither decodes nor verifies, and it
refuses nothing: what is not as a healthy node has it goes back to the twin (`Irregular`).

The curve is for `client.crypto.group` alone. It tests bytes from outside, so nothing that nodes agree on may use it.

The source is in `compiled/`; docs/adr/0081-hashing-loops-have-compiled-twins.md and
docs/adr/0083-sealing-multiplies-in-the-optional-wheel.md say why.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Protocol

INTERFACE: Final = 2
"""A wheel that was built for another one is left alone."""

Nodes = dict[bytes, bytes | None]
Terms = tuple[bytes, bytes, bytes, bytes | None]
"""Of a proof's commitment: challenge, response, power, and the base where that is not G."""


class Point(Protocol):
    """An element of Ed25519's prime-order group other than its identity, tested when it was made. Methods free the GIL,
    and give None for a scalar that is zero or not canonical."""

    def times(self, scalar: bytes, /) -> bytes | None:
        """`scalar · self`, in constant time."""
        ...

    def commitment(self, challenge: bytes, response: bytes, base: Point | None, /) -> bytes | None:
        """`response · base - challenge · self`, with G for None. Its time depends on the scalars: never for secrets."""
        ...


class Loops(Protocol):
    """The module `consilium_compiled`."""

    INTERFACE: int
    Irregular: type[Exception]

    def digest(self, prefix: bytes, part: bytes, /) -> bytes:
        """SHA-256 of both."""
        ...

    def digests(self, prefix: bytes, parts: Sequence[bytes | None], /) -> list[bytes | None]:
        """As `Tag.digests`."""
        ...

    def merkle_root(self, leaves: Sequence[bytes], /) -> bytes:
        """As `merkle.merkle_root`."""
        ...

    def apply_sorted(
        self, reader: object, kind: int, keys: list[bytes], values: list[bytes | None], /
    ) -> tuple[tuple[bytes, int] | None, Nodes, Nodes, dict[bytes, bytes]]:
        """As `trie._passed`. Raises Irregular, and what the reader raises."""
        ...

    def point(self, encoding: bytes, /) -> Point | None:
        """None unless the bytes are the canonical encoding of such a point."""
        ...

    def commitments(self, terms: Sequence[Terms], /) -> list[bytes | None]:
        """`Point.commitment` for each; None where a point or a scalar is none. Frees the GIL once for all."""
        ...


def _installed() -> Loops | None:
    try:
        import consilium_compiled
    except ImportError:
        return None
    found: Loops = consilium_compiled
    return found if found.INTERFACE == INTERFACE else None


loops: Loops | None = _installed()
"""None where everything runs in Python."""
