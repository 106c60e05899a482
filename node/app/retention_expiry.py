"""Erase the data that an institution's retention rules have kept, once their periods end."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

import structlog

from consilium.contracts.erasure import retention_rules
from consilium.contracts.kernel import keys
from consilium.ledger.errors import Refused
from consilium.runtime.periodic import Failure, Tolerance, periodically, when_changed
from consilium.runtime.retry import Retry
from consilium.storage.chain import ChainStore

ROUND_EVERY_S: Final = 2.0
BACKOFF: Final = Retry(first_s=4.0, max_s=60.0)

_log = structlog.get_logger("consilium.eraser")


class RetentionExpiry:
    """Calls `erase` for an erased patient whenever one of the institution's retention periods for them has ended.

    The schedule comes from the ledger's state at each start, so `erase` must be idempotent.
    """

    def __init__(self, chain: ChainStore, institution: bytes, erase: Callable[[bytes], object]) -> None:
        self._chain = chain
        self._institution = institution
        self._erase = erase
        self._ends_by_patient: dict[bytes, list[int]] = {}
        self._watch_count = 0
        self._is_loaded = False

    def watch(self, patient: bytes) -> None:
        """Schedule an erasure for the end of each retention period that applies to an erased patient. This call
        blocks.
        """
        if ends_by_rule := retention_rules.retained_by(self._chain.state, self._institution, patient):
            self._ends_by_patient[patient] = sorted(ends_by_rule.values())
            self._watch_count += 1

    def round(self) -> None:
        """Erase the data whose retention periods have ended. This call blocks, and errors from `erase` propagate."""
        if not self._is_loaded and retention_rules.RULES.get(self._chain.state) is not None:
            for _, key, _ in self._chain.state_rows():
                if key[:1] == keys.ERASED_PATIENT:
                    self.watch(key[1:])
            self._is_loaded = True
        now_ms = self._chain.tip.time_ms
        for patient, end_times_ms in self._ends_by_patient.copy().items():
            if end_times_ms and end_times_ms[0] <= now_ms:
                self._erase(patient)
                end_times_ms[:] = [end_ms for end_ms in end_times_ms if end_ms > now_ms]

    async def run(self) -> None:
        """Erase expired data periodically until cancelled. A database error is logged, and the erasure is retried."""

        def report(failure: Failure) -> None:
            _log.warning(failure.error.code, reason=failure.error.detail)

        tolerance = Tolerance((Refused,), report, BACKOFF)
        work = when_changed(
            lambda: (self._chain.tip.height, self._watch_count), lambda: asyncio.to_thread(self.round)
        )
        await periodically(ROUND_EVERY_S, work, wait_first=True, tolerance=tolerance)
