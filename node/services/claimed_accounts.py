"""Destroy the secrets of a managed wallet once its patient has claimed the account.

The claim revokes the wallet's keys, but its compartment secrets would still decrypt all earlier records without a
decision. The service follows new claims. It also scans the state at startup, because a restore can bring a wallet back.
"""

from __future__ import annotations

import asyncio
from typing import Final

import structlog

from consilium.contracts.kernel import keys
from consilium.contracts.people import identity
from consilium.contracts.people.representation import ACCOUNTS
from consilium.contracts.records import records, takeover
from consilium.database.lazy import LazyDatabase
from consilium.ledger.errors import Refused
from consilium.runtime.periodic import Failure, Pause, Tolerance, periodically, when_changed
from consilium.runtime.retry import Retry
from consilium.storage.chain import ChainStore
from consilium.storage.events import EVENT_INDEX_LAST, EVENTS_READ_MAX, Place

PAGE: Final = 1_000
IDLE_S: Final = 2.0
PAUSE_S: Final = 0.05
"""The pause between pages, which leaves the processor to consensus."""
BACKOFF: Final = Retry(first_s=5.0, max_s=300.0)

_log = structlog.get_logger("consilium.wallets")


class ClaimedAccounts:
    """A background task that finds claimed accounts, and removes their secrets from the institution's database."""

    def __init__(self, chain: ChainStore, database: LazyDatabase) -> None:
        self._chain = chain
        self._database = database
        self._cursor: Place | None = None
        self._scan_cursor: bytes | None = b""
        """The position of the state scan, or None once it has ended."""

    async def run(self) -> None:
        """Work until cancelled. If the database is unavailable, the same page is tried again later."""

        async def work() -> Pause | None:
            return Pause(PAUSE_S) if await asyncio.to_thread(self.step) else None

        def report(failure: Failure) -> None:
            _log.warning("wallets.secrets_kept", code=failure.error.code)

        await periodically(
            IDLE_S,
            when_changed(lambda: self._chain.tip.height, work),
            tolerance=Tolerance((Refused,), report, BACKOFF),
        )

    def step(self) -> bool:
        """Examine one page of events and one of state, and return whether more are waiting. This blocks."""
        if self._cursor is None or self._cursor.height < self._chain.base:
            self._cursor, self._scan_cursor = Place(self._chain.tip.height, EVENT_INDEX_LAST), b""
        events, next_cursor = self._chain.events_of_kinds(
            self._cursor, EVENTS_READ_MAX, (takeover.COMPLETED.name,)
        )
        for event in events:
            self._drop_secrets(event.subjects[0])
        is_behind, self._cursor = (
            next_cursor != self._cursor and self._chain.may_have_events(next_cursor),
            next_cursor,
        )
        if self._scan_cursor is not None:
            rows = list(self._chain.state_rows(self._scan_cursor, PAGE))
            for _, key, value in rows:
                if key[:1] == keys.ACCOUNT and ACCOUNTS.decode(value).generation:
                    self._drop_secrets(key[1:])
            self._scan_cursor = rows[-1][0] if len(rows) == PAGE else None
        return is_behind or self._scan_cursor is not None

    def _drop_secrets(self, patient: bytes) -> None:
        if not self._database.was_created:
            return
        from consilium.database.managed_wallets import ManagedWallets

        def is_revoked(key: bytes) -> bool:
            key_entry = identity.KEYS.get(self._chain.state, key)
            return key_entry is not None and key_entry.revoked_ms is not None

        patient_state = records.PATIENTS.get(self._chain.state, patient)
        try:
            if ManagedWallets(self._database()).drop_secrets(
                patient, [] if patient_state is None else patient_state.compartments, is_revoked
            ):
                _log.info("wallets.secrets_dropped")
        except Refused as refusal:
            if not refusal.code.startswith("wallet."):
                raise
            # Trying again cannot open a damaged wallet, or one with an operator's private passphrase.
            _log.warning("wallets.secrets_kept", code=refusal.code, account=patient.hex())
