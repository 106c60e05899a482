"""The interface of a custodian's envelope storage, implemented on disk and on an object store."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, NamedTuple, Protocol

from consilium.ledger.errors import Refused

ENVELOPE_BYTES_MAX: Final = 64 * 1024 * 1024
"""The size limit of an envelope that is handled in memory. Larger ones are streamed."""
STREAM_BYTES_MAX: Final = 64 * 1024 * 1024 * 1024
PUT_BYTES_MAX: Final = 256 * 1024 * 1024
"""The total size limit of one `put_many` call, which is held in memory and written as one batch."""
PIECE_BYTES: Final = 1024 * 1024
LIST_DIGESTS_MAX: Final = 10_000


class Totals(NamedTuple):
    """The number of envelopes and their total size in bytes."""

    envelopes: int
    bytes: int


class Undeleted(Refused):
    """The error that a scrub raises if it could not delete some envelopes, for example because of an object lock."""

    def __init__(self, detail: str, digests: Iterable[bytes]) -> None:
        super().__init__("vault.unavailable", detail)
        self.digests = frozenset(digests)


class Incoming(Protocol):
    """An envelope upload, used as a context manager. If unfinished on exit, it is discarded or kept for `resume`."""

    @property
    def size(self) -> int:
        """The bytes received so far, including those from a resumed attempt."""
        ...

    def write(self, piece: bytes) -> None:
        """Append a chunk of any size. Raises Refused `vault.oversized`."""
        ...

    def finish(self) -> int:
        """Verify and durably store the envelope, and return its size.

        Raises Refused `vault.damaged`, `vault.deleted`.
        """
        ...

    def __enter__(self) -> Incoming: ...

    def __exit__(self, *exception: object) -> None: ...


class EnvelopeStore(Protocol):
    """A custodian's storage for envelopes (encrypted records). Calls may block on I/O, so make them from a thread."""

    @property
    def remote(self) -> bool:
        """Whether a remote service guarantees integrity, so that repeated full scans would be wasteful."""
        ...

    @property
    def problem(self) -> str:
        """The reason why the remote store is unavailable, or an empty string."""
        ...

    def interrupt(self) -> None:
        """At shutdown, cancel calls that wait for the remote store and reject new ones with `vault.unavailable`."""
        ...

    def put_many(self, envelopes: Sequence[tuple[bytes, bytes]]) -> None:
        """Store (digest, envelope) pairs atomically and durably. This is idempotent.

        Raises Refused, storing nothing: `vault.damaged` if a digest does not match, `vault.deleted` if an envelope
        was erased, or `vault.oversized`.
        """
        ...

    def receive(self, digest: bytes) -> Incoming:
        """Start receiving an envelope of any length in chunks. Raises Refused `vault.deleted` if it was erased."""
        ...

    def resume(self, digest: bytes) -> Incoming:
        """Like `receive`, but an interrupted upload is kept for a day and continued from `size` by the next call.

        It rereads the stored part. A store without resumption starts again.
        """
        ...

    def received(self, digest: bytes) -> int:
        """Return the offset at which `resume` would continue."""
        ...

    def get(self, digest: bytes) -> bytes | None:
        """Return the envelope, or None if it is absent or erased.

        Raises Refused `vault.damaged`, `vault.oversized`.
        """
        ...

    def read(self, digest: bytes) -> Iterator[bytes] | None:
        """Return an iterator over the envelope's chunks, or None if it is absent or erased.

        A chunk has at most PIECE_BYTES bytes, except that an envelope stored in a single row on disk is one chunk.
        The last chunk is yielded only if the whole digest matches. Raises Refused `vault.damaged` otherwise.
        """
        ...

    def piece(self, digest: bytes, number: int) -> bytes | None:
        """Return the unverified chunk at offset `number * PIECE_BYTES`. The caller must check the whole digest.

        Return None if the envelope is absent or shorter.
        """
        ...

    def size(self, digest: bytes) -> int | None:
        """Return the envelope's size in bytes, if this store has it."""
        ...

    def has(self, digest: bytes) -> bool:
        """Return whether this store has the envelope."""
        ...

    def is_present(self, digest: bytes) -> bool:
        """Like `has`, but also ask a remote store whether it still has an object of the right size.

        Raises Refused `vault.unavailable`.
        """
        ...

    def erase(self, digests: Sequence[bytes]) -> int:
        """Durably erase envelopes with tombstones, whether or not they are stored. Return how many were stored."""
        ...

    def forget(self, digests: Sequence[bytes]) -> int:
        """Delete unneeded envelopes without tombstones, and return how many were stored."""
        ...

    def erased(self, digest: bytes) -> bool:
        """Return whether this store has erased the envelope with this digest."""
        ...

    def scrub(self) -> bool:
        """Remove the bytes of deleted envelopes from storage. This is slow. If it returns False, call it again."""
        ...

    def digests(self, after: bytes = b"", limit: int = LIST_DIGESTS_MAX) -> list[tuple[bytes, int]]:
        """Return (digest, size in bytes) pairs of stored envelopes in digest order, starting after `after`."""
        ...

    def came_ms(self, digest: bytes) -> int | None:
        """Return when the envelope was last stored, in Unix milliseconds, or None if it is absent."""
        ...

    def totals(self) -> Totals:
        """Return the number of stored envelopes and their total size."""
        ...


def checked_envelopes(
    envelopes: Sequence[tuple[bytes, bytes]], digest_of: Callable[[bytes], bytes]
) -> dict[bytes, bytes]:
    """Validate the input of `put_many` and return it by digest. Raises Refused `vault.oversized`, `vault.damaged`."""
    envelopes_by_digest = dict(envelopes)
    if sum(map(len, envelopes_by_digest.values())) > PUT_BYTES_MAX:
        raise Refused("vault.oversized", f"one call can store at most {PUT_BYTES_MAX} bytes")
    for digest, envelope in envelopes:
        if len(envelope) > ENVELOPE_BYTES_MAX:
            raise Refused(
                "vault.oversized",
                f"the envelope has {len(envelope)} bytes; the limit is {ENVELOPE_BYTES_MAX}",
            )
        if digest_of(envelope) != digest:
            raise Refused(
                "vault.damaged", f"the bytes given for {digest.hex()[:16]} do not match that digest"
            )
    return envelopes_by_digest


def is_intact(store: EnvelopeStore, digest: bytes) -> bool:
    """Read a whole envelope, and return whether it is present and undamaged. Raises Refused `vault.unavailable`."""
    try:
        pieces = store.read(digest)
        if pieces is None:
            return False
        for _ in pieces:
            pass
    except Refused as refusal:
        if refusal.code not in ("vault.damaged", "vault.deleted"):
            raise
        return False
    return True


def check_all(
    store: EnvelopeStore, progress: Callable[[int], None] = lambda checked_count: None
) -> list[bytes]:
    """Read every envelope, and return the digests of the damaged ones. This is slow."""
    damaged_digests: list[bytes] = []
    last_digest, checked_count = b"", 0
    while page := store.digests(last_digest):
        last_digest = page[-1][0]
        damaged_digests += [digest for digest, _ in page if not is_intact(store, digest)]
        checked_count += len(page)
        progress(checked_count)
    return damaged_digests
