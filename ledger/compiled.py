"""Load the optional native extension that accelerates block hashing and the curve arithmetic of record encryption.

The Python code is the reference. Each native hashing loop mirrors one in `crypto`, `merkle` or `trie` and produces
the same bytes, so nodes with and without the extension agree and write the same files. The loops do not decode,
verify or reject anything: unusual input raises `Irregular` and falls back to Python.

Only `client.crypto.group` may use the curve functions. They validate untrusted bytes, so consensus must not depend
on them. The source is in `compiled/`. docs/adr/0081-optional-rust-extension-for-hashing.md and
docs/adr/0083-curve-arithmetic-in-the-rust-extension.md give the reasons.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Protocol

INTERFACE: Final = 3
"""The required interface version. An extension built for another version is ignored."""

Nodes = dict[bytes, bytes | None]


class Point(Protocol):
    """A validated non-identity element of Ed25519's prime-order group.

    Methods release the GIL, and return None for a zero or non-canonical scalar.
    """

    def times(self, scalar: bytes, /) -> bytes | None:
        """Return `scalar · self` in constant time. A point that is multiplied often builds a table of 30 KiB."""
        ...

    def commitment(self, challenge: bytes, response: bytes, base: Point | None, /) -> bytes | None:
        """Return `response · base - challenge · self`. If `base` is None, use the group's generator.

        The running time depends on the scalars, so never pass secrets.
        """
        ...


class Loops(Protocol):
    """The module `consilium_compiled`."""

    INTERFACE: int
    Irregular: type[Exception]

    def digest(self, prefix: bytes, part: bytes, /) -> bytes:
        """Return the SHA-256 of `prefix` followed by `part`."""
        ...

    def digests(self, prefix: bytes, parts: Sequence[bytes | None], /) -> list[bytes | None]:
        """Native version of `Tag.digests`."""
        ...

    def merkle_root(self, leaves: Sequence[bytes], /) -> bytes:
        """Native version of `merkle.merkle_root`."""
        ...

    def apply_sorted(
        self, reader: object, kind: int, keys: list[bytes], values: list[bytes | None], /
    ) -> tuple[tuple[bytes, int] | None, Nodes, Nodes, dict[bytes, bytes]]:
        """Native version of `trie._passed`. Raises Irregular, or any error from the reader."""
        ...

    def point(self, encoding: bytes, /) -> Point | None:
        """Decode a group element, or return None if the encoding is invalid or not canonical."""
        ...

    def times_base(self, scalar: bytes, /) -> bytes | None:
        """Return `scalar · G` in constant time, or None for a zero or non-canonical scalar."""
        ...

    def weighted_sum(self, terms: Sequence[tuple[bytes, bytes]], /) -> bytes | None:
        """Return the sum of `weight · point` over the terms, or None for an invalid scalar or a point off the curve.

        It does not test whether the points are in the group. The running time depends on the weights.
        """
        ...


def _installed() -> Loops | None:
    try:
        import consilium_compiled
    except ImportError:
        return None
    found: Loops = consilium_compiled
    return found if found.INTERFACE == INTERFACE else None


loops: Loops | None = _installed()
"""The native extension, or None if it is not available."""
