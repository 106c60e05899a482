"""Apply a message that changes only the status of an order, whether it arrives before or after the order."""

from __future__ import annotations

from typing import Final

import msgspec

from consilium.ingest.matching.fingerprints import RecordFingerprint

ORDERS: Final = frozenset({"MedicationRequest", "ServiceRequest"})
_members: Final = msgspec.json.Decoder(dict[str, msgspec.Raw])


def status_key(group: bytes) -> bytes:
    """Return the name under which the index keeps an order's latest status change."""
    return b"status " + group


def applies_to(change: RecordFingerprint, order: RecordFingerprint) -> bool:
    """Return whether a status change is at least as recent as a version of its order."""
    return order.kind in ORDERS and not order.withdrawal and change.sent_at >= order.sent_at


def with_status(order: bytes, kind: str, status: str) -> bytes:
    """Return an order with another status, given as a code of MedicationRequest. Other elements keep their bytes."""
    is_revoked = kind == "ServiceRequest" and status in ("cancelled", "stopped")
    members = _members.decode(order)
    members["status"] = msgspec.Raw(msgspec.json.encode("revoked" if is_revoked else status))
    return msgspec.json.encode(members)
