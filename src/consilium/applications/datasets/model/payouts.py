"""The records that payouts store, and the rule for how many decoy patients a payout needs."""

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
    """The payments that one institution has made to a patient, and the number of sales that it has not paid yet."""

    is_registered: bool
    pending: int
    payments: list[Payment]


def decoys_needed(patient_groups: Iterable[Collection[bytes]]) -> int:
    """Return how many decoy patients must also be paid, so that no group makes up more than half of the payees.

    A group holds the patients of one offer, or of all orders about one disease.
    """
    group_list = list(patient_groups)
    return max(
        0,
        2 * max(map(len, group_list), default=0)
        - len({patient for group in group_list for patient in group}),
    )
