"""The stored values of payouts, and the rule that decides who is paid."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

import msgspec

STORE_NAME: Final = "datasets"
SCHEMA_MODULE: Final = "consilium.applications.datasets.database.store"


class Sale(msgspec.Struct, frozen=True):
    """An order whose patients await payment. `collected_ms` is when the institution began to collect its price."""

    order: bytes
    collected_ms: int | None = None


class Payment(msgspec.Struct, frozen=True):
    """One patient's voucher. It names no order. `currency` is the id in hexadecimal, and `units` are minor units."""

    code: str
    currency: str
    units: int
    paid_ms: int
    until_ms: int


class Earnings(msgspec.Struct, frozen=True):
    """What one institution has paid a patient, and the number of their unpaid sales."""

    is_registered: bool
    pending: int
    payments: list[Payment]


def cover_needed(groups: Iterable[Collection[bytes]]) -> int:
    """Return how many other patients must be paid too, so that no group makes up more than half of the payees.

    A group holds the patients of one offer, or of all orders about one disease.
    """
    listed = list(groups)
    return max(0, 2 * max(map(len, listed), default=0) - len({one for group in listed for one in group}))
