"""Note the care and queue the inbox's checks for records that the ledger has not recorded within moments.

The import repeats both when it records them, which changes nothing, because the records keep their ids.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

import sqlalchemy as sa

from consilium.client.rpc.quorum import Quorum
from consilium.client.session import Session
from consilium.config.result_rules import result_rules_of
from consilium.database import DatabaseTransaction, following, inbox, people, queued_patients
from consilium.database.jobs import WorkQueue
from consilium.formats.results.ranking import raw_needs_person
from consilium.gateway.shared.queued.previews import Previews
from consilium.ingest.matching import care_events
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.queue import pending_parts
from consilium.ingest.queue.preview import PreviewedRun
from consilium.runtime.clock import wall_ms

PATIENTS_AT_ONCE: Final = 4
RETRY_S_MAX: Final = 10.0
OVERSIZED_RETRY_MS: Final = 60_000
_BUNDLE_PREFIX: Final = b"queued"


class _Waiting(NamedTuple):
    account: bytes
    handled_part: int


def bundle_of(part: int) -> bytes:
    """Return what stands for the bundle of a queued part in the inbox."""
    return _BUNDLE_PREFIX + part.to_bytes(8, "big")


class QueuedNotices:
    """Declares the `job` that handles the waiting parts. `on_queued` is called after new checks."""

    def __init__(
        self,
        institution: Session,
        journal: IntakeJournal,
        previews: Previews,
        quorum: Quorum,
        on_queued: Callable[[], None] | None,
    ) -> None:
        self._institution = institution
        self._journal = journal
        self._database = journal.database
        self._previews = previews
        self._quorum = quorum
        self._on_queued = on_queued
        self.job = WorkQueue(
            name="queue.notices",
            database=journal.database,
            clock_ms=wall_ms,
            table=queued_patients.PATIENTS,
            read=_read_waiting,
            handle=self._handle,
            items_at_once=PATIENTS_AT_ONCE,
            delay_s_max=RETRY_S_MAX,
        )

    async def _handle(self, waiting: _Waiting) -> None:
        async with self._quorum.repeatable_work():
            queued = await self._previews.of(waiting.account)
            runs = [
                run._replace(care=await care_events.with_names(self._institution, run.care))
                if run.care
                else run
                for run in queued.runs
                if run.last_part > waiting.handled_part
            ]
        last_part = max(queued.last_part, waiting.handled_part)
        await self._database.run(self._store, waiting, runs, last_part, queued.is_too_large)
        if self._on_queued is not None:
            self._on_queued()

    def _store(
        self, waiting: _Waiting, runs: Sequence[PreviewedRun], last_part: int, is_too_large: bool
    ) -> None:
        account, now_ms = waiting.account, self._institution.clock_ms
        with self._database.write() as transaction:
            if (numbers := pending_parts.number_range(self._database, account)) is None:
                queued_patients.forget(transaction, self._database.patient_ref(account))
                return
            is_new_chart = not self._journal.has_records(account)
            # The import may have noted newer versions of a part that it has recorded in the meantime.
            for run in (run for run in runs if run.last_part >= numbers[0]):
                care_events.note(
                    transaction, account, run.care, run.writer, now_ms, is_new_chart=is_new_chart
                )
            if self._on_queued is not None:
                _queue_checks(transaction, account, runs, now_ms)
            is_finished = numbers[1] <= last_part
            if is_too_large and not is_finished:
                queued_patients.warn_of_critical_result(transaction, account, now_ms)
            due_ms = None if is_finished else wall_ms() + (OVERSIZED_RETRY_MS if is_too_large else 0)
            queued_patients.note_handled(transaction, account, last_part, due_ms)


def _queue_checks(
    transaction: DatabaseTransaction, account: bytes, runs: Sequence[PreviewedRun], now_ms: int
) -> None:
    versions = [version for run in runs for version in run.versions]
    rules = result_rules_of(transaction.database.config)
    for payload in (version.payload for version in versions):
        if payload.record and raw_needs_person(payload.header.resource_type, payload.raw, rules):
            inbox.queue_check(
                transaction, inbox.Check(account, payload.record.hex(), now_ms, record=payload.record)
            )
    accounts = people.person_in(transaction, account).accounts
    if following.stored(transaction, accounts, now_ms) or inbox.of_patient(transaction, account):
        for part in sorted({version.part for version in versions}):
            inbox.queue_check(transaction, inbox.Check(account, f"queued {part}", now_ms, bundle_of(part)))


def _read_waiting(transaction: DatabaseTransaction, rows: Sequence[sa.Row[Any]]) -> _Waiting:
    return _Waiting(transaction.decrypt(rows[0].value), rows[0].handled_part)
