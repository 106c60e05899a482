"""Leases, which give a background job to one gateway and pass it to another if that gateway stops or freezes.

Expiry is compared with each machine's clock. If the clocks differ by seconds, two gateways may briefly hold a lease, so
a job must stay correct through its own transactions.
"""

from __future__ import annotations

import secrets
from typing import Final

from consilium.database import Database
from consilium.gateway.shared import rows
from consilium.gateway.shared.schema import LEASES, SCHEMA
from consilium.runtime.clock import monotonic_s, wall_ms

LEASE_MS: Final = 8_000
RENEWAL_INTERVAL_MS: Final = 2_000


def new_holder() -> str:
    """Return a random name for a holder of leases."""
    return secrets.token_hex(8)


class Lease:
    """One gateway's claim to a named lease. The constructor, `renew` and `release` block."""

    def __init__(self, database: Database, name: str) -> None:
        database.prepare(SCHEMA)
        self._database = database
        self._name = name
        self._holder = new_holder()
        self._renewed_s: float | None = None
        self._is_released = False

    @property
    def is_held(self) -> bool:
        """Whether this gateway holds the lease now."""
        return self._renewed_within(LEASE_MS)

    def renew(self) -> None:
        """Take the lease if it is free, or extend it if that is due. Call this about once a second."""
        if self._renewed_within(RENEWAL_INTERVAL_MS):
            return
        is_taken = (LEASES.c.name == self._name, LEASES.c.holder != self._holder)
        with self._database.read() as transaction:
            if rows.first(transaction, LEASES, *is_taken, LEASES.c.until_ms > wall_ms()):
                self._renewed_s = None
                return
        with self._database.write() as transaction:
            started_s, now_ms = monotonic_s(), wall_ms()
            if self._is_released or rows.first(transaction, LEASES, *is_taken, LEASES.c.until_ms > now_ms):
                return
            row = {"name": self._name, "holder": self._holder, "until_ms": now_ms + LEASE_MS}
            transaction.upsert(LEASES, row)
        self._renewed_s = started_s

    def release(self) -> None:
        """Give up the lease permanently, so that another gateway need not wait for its expiry."""
        self._is_released, self._renewed_s = True, None
        with self._database.write() as transaction:
            is_own = (LEASES.c.name == self._name, LEASES.c.holder == self._holder)
            transaction.execute(LEASES.delete().where(*is_own))

    def _renewed_within(self, duration_ms: int) -> bool:
        return self._renewed_s is not None and monotonic_s() - self._renewed_s < duration_ms / 1_000
