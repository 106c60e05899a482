"""What the chain is told of a prescription's limits: enough to hold everybody to the whole, too little to say what it
is.

Whoever reads the chain knows some medicines and how they are prescribed. So an exact period would name a controlled
one, an exact interval the pack, and a single transfer the law. The exact limits stand in the sealed text, and the
programs of those who open it keep them; here they are rounded, so that the chain refuses nothing that they allow.
"""

from __future__ import annotations

from typing import Final

from consilium.applications.prescription import contract
from consilium.applications.prescription.model import amounts
from consilium.applications.prescription.model.document import Limits
from consilium.applications.prescription.model.slip import Slip
from consilium.contracts.api import DAY_MS

PERIODS_DAYS: Final = (370, 732)
"""How long a slip can last on the chain: a year, with the days that zones and leap years add, or two."""
INTERVAL_DAYS: Final = 20
"""So long one waits at least for the next portion of what is given every three weeks or more seldom. What is given more
often has no interval there."""


def issue(slip: Slip, limits: Limits, text: bytes, time_ms: int) -> contract.Issue:
    """What puts a slip on the chain at that block time; `text` is the digest of its sealed text."""
    today_ms = time_ms - time_ms % DAY_MS
    days = -(-(limits.until_ms - today_ms) // DAY_MS)
    return contract.Issue(
        place=slip.place(0),
        key=slip.signing.public,
        from_ms=limits.from_ms - limits.from_ms % DAY_MS if limits.from_ms > time_ms else 0,
        until_ms=today_ms + next((period for period in PERIODS_DAYS if period >= days), days) * DAY_MS,
        most=amounts.most_of(limits.portion, limits.total),
        every_ms=INTERVAL_DAYS * DAY_MS if limits.every_days > INTERVAL_DAYS else 0,
        fills=min(limits.fills, contract.FILLS_MAX),
        transfers=contract.TRANSFERS_MAX,
        text=text,
    )


def transfers(slip: contract.Slip) -> int:
    """How often the slip went from one pharmacy to another."""
    return contract.TRANSFERS_MAX - slip.transfers
