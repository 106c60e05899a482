"""Destroy the secrets of a managed wallet once its patient has claimed the account.

The claim revokes the wallet's keys, but its compartment secrets would still decrypt all earlier records without a
decision. The service follows new claims. It also scans the state at startup, because a restore can bring a wallet back.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

import structlog

from consilium.contracts.kernel import keys
from consilium.contracts.people import identity
from consilium.contracts.people.representation import ACCOUNTS
from consilium.contracts.records import records, takeover
from consilium.database.lazy import LazyDatabase
from consilium.ledger.errors import Refused
from consilium.runtime.jobs import Periodic
from consilium.runtime.periodic import Pause, when_changed
from consilium.storage.chain import ChainStore
from consilium.storage.events import EVENT_INDEX_LAST, EVENTS_READ_MAX, Place

PAGE: Final = 1_000
IDLE_S: Final = 2.0
PAUSE_S: Final = 0.05
"""The pause between pages, which leaves the processor to consensus."""
JOB: Final = "claimed accounts"

_log = structlog.get_logger("consilium.wallets")


class ClaimedAccounts:
    """A background task that finds claimed accounts, and removes their secrets from the institution's database."""

    def __init__(self, chain: ChainStore, database: LazyDatabase, clock_ms: Callable[[], int]) -> None:
        self._chain = chain
        self._database = database
        self._clock_ms = clock_ms
        self._patients: set[bytes] = set()
        """The claimed accounts that may still have secrets: those of one page, and those that have failed."""
        self._cursor: Place | None = None
        self._scan_cursor: bytes | None = b""
        """The position of the state scan, or None once it has ended."""

    def job(self) -> Periodic:
        """Declare the job. An account whose secrets it cannot remove becomes a failed item."""
        return Periodic(
            JOB, IDLE_S, when_changed(lambda: self._chain.tip.height, self._round), wait_first=False
        )

    async def _round(self) -> Pause | None:
        has_more = await asyncio.to_thread(self._find_claims)
        if await asyncio.to_thread(self._may_have_secrets):
            database = await asyncio.to_thread(self._database)
            from consilium.database.jobs import ItemId, for_each  # It imports the database's libraries.

            await for_each(
                database,
                JOB,
                sorted(self._patients),
                self._finish,
                identify=lambda patient: ItemId(patient, patient),
                clock_ms=self._clock_ms,
                is_complete=False,
            )
        else:
            self._patients.clear()
        return Pause(PAUSE_S) if has_more else Pause(IDLE_S) if self._patients else None

    def _may_have_secrets(self) -> bool:
        return bool(self._patients) and self._database.was_created

    async def _finish(self, patient: bytes) -> None:
        await asyncio.to_thread(self._drop_secrets, patient)
        self._patients.discard(patient)

    def _find_claims(self) -> bool:
        """Examine one page of events and one of state, and return whether more are waiting. This blocks."""
        if self._cursor is None or self._cursor.height < self._chain.base:
            self._cursor, self._scan_cursor = Place(self._chain.tip.height, EVENT_INDEX_LAST), b""
        events, next_cursor = self._chain.events_of_kinds(
            self._cursor, EVENTS_READ_MAX, (takeover.COMPLETED.name,)
        )
        for event in events:
            self._patients.add(event.subjects[0])
        is_behind, self._cursor = (
            next_cursor != self._cursor and self._chain.may_have_events(next_cursor),
            next_cursor,
        )
        if self._scan_cursor is not None:
            rows = list(self._chain.state_rows(self._scan_cursor, PAGE))
            for _, key, value in rows:
                if key[:1] == keys.ACCOUNT and ACCOUNTS.decode(value).generation:
                    self._patients.add(key[1:])
            self._scan_cursor = rows[-1][0] if len(rows) == PAGE else None
        return is_behind or self._scan_cursor is not None

    def _drop_secrets(self, patient: bytes) -> None:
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
            _log.warning("wallets.secrets_kept", code=refusal.code, account=patient.hex())
            # Another attempt cannot open a wallet that has an operator's private passphrase.
            if refusal.code != "wallet.wrong_passphrase":
                raise
