"""Recognise a read that overlapped a re-sharing, so that the reader can repeat it.

Custodians switch to a new sharing a moment apart, and their partial decryptions do not combine in the meantime.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from consilium.client.session import Session
from consilium.contracts.records import records, sharings
from consilium.ledger.errors import Refused

SETTLING_MS: Final = 10_000
"""How long after a re-sharing its new custodians may still be fetching envelopes and header keys."""
_SYMPTOMS: Final = (
    "sealing.",
    "custodian.no_",
    "custodian.not_ours",
    "custodian.incomplete",
    "vault.unknown",
)


def is_symptom(refusal: Refused) -> bool:
    """Return whether a re-sharing can cause this error."""
    return refusal.code.startswith(_SYMPTOMS)


async def overlapped(session: Session, decided_ms: int, epochs: Iterable[tuple[bytes, int]]) -> bool:
    """Return whether a (compartment, epoch) was re-shared after, or just before, the access decision."""
    for compartment, epoch in dict.fromkeys(epochs):
        history = await session.state(sharings.SHARINGS, compartment, records.epoch_bytes(epoch))
        if history is not None and history.shared_ms > decided_ms - SETTLING_MS:
            return True
    return False
