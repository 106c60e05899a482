"""Report the envelopes that a release finds missing or damaged, so that they are repaired before the next verification
pass over the vault.
"""

from __future__ import annotations

from collections.abc import Callable

from consilium.ledger.errors import Refused
from consilium.storage.vault.port import EnvelopeStore


class ReportingEnvelopes:
    """The custodian's view of the vault. It calls `suspect` with the digest of each envelope that it cannot read."""

    def __init__(self, vault: EnvelopeStore, suspect: Callable[[bytes], None]) -> None:
        self._vault = vault
        self._suspect = suspect

    def get(self, digest: bytes) -> bytes | None:
        """See `EnvelopeStore.get`."""
        return self._read_or_report(digest, lambda: self._vault.get(digest))

    def piece(self, digest: bytes, number: int) -> bytes | None:
        """See `EnvelopeStore.piece`."""
        return self._read_or_report(digest, lambda: self._vault.piece(digest, number))

    def size(self, digest: bytes) -> int | None:
        """See `EnvelopeStore.size`."""
        return self._vault.size(digest)

    def _read_or_report(self, digest: bytes, read: Callable[[], bytes | None]) -> bytes | None:
        try:
            content = read()
        except Refused as refusal:
            if refusal.code == "vault.damaged":
                self._suspect(digest)
            raise
        if content is None:
            self._suspect(digest)
        return content
