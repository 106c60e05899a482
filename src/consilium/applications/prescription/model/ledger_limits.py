"""Coarsen a prescription's limits for the chain, so that they enforce the total without identifying the medicine.

An exact validity period could reveal a controlled drug, an exact interval the pack size, and a transfer limit the
applicable law. The exact limits stay in the encrypted text, and clients enforce them. The on-chain limits are
rounded so that the ledger never rejects what the exact limits allow.
"""

from __future__ import annotations

from typing import Final

from consilium.applications.prescription import contract
from consilium.applications.prescription.model import amounts
from consilium.applications.prescription.model.document import Limits
from consilium.applications.prescription.model.slip import Slip
from consilium.contracts.api import DAY_MS

PERIODS_DAYS: Final = (370, 732)
"""The possible on-chain validity periods: one year with a margin for time zones and leap years, or two years."""
INTERVAL_DAYS: Final = 20
"""The minimum number of days between fills that the ledger enforces if the prescribed interval is three weeks or more.
The ledger enforces no interval for other prescriptions.
"""


def issue(slip: Slip, limits: Limits, text_digest: bytes, time_ms: int) -> contract.Issue:
    """Build the `prescription.issue` body for a slip at a block time. `text_digest` is the digest of its encrypted
    text.
    """
    today_ms = time_ms - time_ms % DAY_MS
    validity_days = -(-(limits.until_ms - today_ms) // DAY_MS)
    return contract.Issue(
        place=slip.place(0),
        key=slip.signing.public,
        from_ms=limits.from_ms - limits.from_ms % DAY_MS if limits.from_ms > time_ms else 0,
        until_ms=today_ms
        + next((period for period in PERIODS_DAYS if period >= validity_days), validity_days) * DAY_MS,
        most=amounts.max_parts_of(limits.portion, limits.total),
        every_ms=INTERVAL_DAYS * DAY_MS if limits.every_days > INTERVAL_DAYS else 0,
        fills=min(limits.fills, contract.FILLS_MAX),
        transfers=contract.TRANSFERS_MAX,
        text=text_digest,
    )


def transfers(slip: contract.Slip) -> int:
    """Return how many times the slip has been transferred between pharmacies."""
    return contract.TRANSFERS_MAX - slip.transfers
