"""Limit the requests of each provider by its number of patients, because each request could test a guess.

For example, a hospital with 100,000 patients gets 6,000 searches a day. In its first 90 days, it can also send 200,000
in all, to index the patients that it already has. Its emergencies have a reserve of 300 searches a day.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Final

from consilium.contracts.kernel import keys
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.people import identity
from consilium.ledger.errors import Refused

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction

PATIENTS_PER_DAILY_REQUEST: Final = 20
BACKFILL_MS: Final = 90 * DAY_MS
BACKFILL_REQUESTS_PER_PATIENT: Final = 2
EMERGENCY_TAGS: Final = "emergency tags"
EMERGENCY_SEARCHES: Final = "emergency searches"
EMERGENCIES_PER_DAY: Final = 200
PATIENTS_PER_DAILY_EMERGENCY: Final = 1_000
RECOUNT_AFTER_MS: Final = 10 * 60 * 1_000


class Budgets:
    """The limits of one node. Every member has `requests_per_day` of each kind, whatever its size. Methods block."""

    def __init__(
        self, requests_per_day: int, state_rows: Callable[[], Iterable[tuple[bytes, bytes, bytes]]]
    ) -> None:
        self._requests_per_day = requests_per_day
        self._state_rows = state_rows
        self._patient_counts: Counter[bytes | None] = Counter()
        self._counted_ms: int | None = None
        self.needs_count = False
        """Whether a member has used up its budget, which may have grown since the last count."""

    def spend(self, transaction: DatabaseTransaction, member: bytes, kind: str, now_ms: int) -> None:
        """Count a request. Raises Refused `patients.too_often`."""
        from consilium.database.exchange.schema import USAGE

        today_ms, patient_count = now_ms // DAY_MS * DAY_MS, self._patient_counts[member]
        rows = transaction.execute(USAGE.select().where(USAGE.c.member == member, USAGE.c.kind == kind)).all()
        used_today = sum(row.requests for row in rows if row.day_ms == today_ms)
        daily_limit = self._requests_per_day + patient_count // PATIENTS_PER_DAILY_REQUEST
        is_backfill = (
            all(now_ms < row.day_ms + BACKFILL_MS for row in rows)
            and sum(row.requests for row in rows) < BACKFILL_REQUESTS_PER_PATIENT * patient_count
        )
        if kind in (EMERGENCY_TAGS, EMERGENCY_SEARCHES):
            daily_limit, is_backfill = (
                EMERGENCIES_PER_DAY + patient_count // PATIENTS_PER_DAILY_EMERGENCY,
                False,
            )
        if used_today >= daily_limit and not is_backfill:
            self.needs_count |= self._counted_ms is None or self._counted_ms + RECOUNT_AFTER_MS <= now_ms
            raise Refused("patients.too_often", f"{used_today} requests today; the limit is {daily_limit}")
        transaction.upsert(
            USAGE, {"member": member, "kind": kind, "day_ms": today_ms, "requests": used_today + 1}
        )

    def count_patients(self, now_ms: int) -> None:
        """Count the accounts that each member has enrolled. This reads the whole state, so no request waits for it."""
        identities = (
            identity.IDENTITIES.decode(value)
            for _, key, value in self._state_rows()
            if key[:1] == keys.IDENTITY
        )
        self._patient_counts = Counter(
            account.sponsor for account in identities if account.kind == identity.PATIENT
        )
        self._counted_ms, self.needs_count = now_ms, False
