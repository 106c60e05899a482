"""Record one patient's queued changes on the ledger, using the file importer.

Independent changes form one *run*, which is one bundle and if possible one transaction. Dependent changes, such as
two versions of a resource, go into consecutive runs. A batch's part is divided only if it has such changes itself or
is very large, so that readers see all of a correction at once. An interrupted run is recognised by its digest.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import itertools
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from consilium.client.events import wait_until_visible
from consilium.client.operations.network.history import in_parts
from consilium.client.operations.records import epochs
from consilium.client.rpc import Cursor, RpcClient
from consilium.client.session import Session, new_id
from consilium.client.wallet.classes import ClassMap
from consilium.contracts.records import records
from consilium.database.queued_patients import LIVE, RESTRICTION
from consilium.ingest.chart_import import QueuedRun
from consilium.ingest.classification.part2 import IssuedCredentials
from consilium.ingest.classification.table import Table
from consilium.ingest.intake import ExternalAccount, Intake
from consilium.ingest.interrupted_imports import is_signer_refused
from consilium.ingest.managed_accounts import ManagedAccounts
from consilium.ingest.matching.arrivals import Deletion
from consilium.ingest.matching.discarded_records import may_have_lost_blocks
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.lost_records import LostRecordFinder, is_intact
from consilium.ingest.matching.patient_matching import OperatorChoice
from consilium.ingest.matching.recorded_care import recheck_deaths
from consilium.ingest.matching.registrations import is_queued_report
from consilium.ingest.pending_restrictions import has_pending, submit_pending
from consilium.ingest.queue.accounts import Accounts
from consilium.ingest.queue.assigned_ids import has_record
from consilium.ingest.queue.contents import Item, Person, Share, encode
from consilium.ingest.queue.held_parts import KEY_ERASED
from consilium.ingest.queue.inbox import Inbox, QueuedPatient, Row, Run
from consilium.ingest.queue.patients import document, minimal_patient
from consilium.ingest.queue.withdrawals import RecordWithdrawer
from consilium.ingest.validation.bundle import Bundle, Entry
from consilium.ledger.errors import Refused
from consilium.runtime.batching import WAITING_CALLS_MAX, Batcher
from consilium.runtime.clock import monotonic_s

RUN_ITEMS_MAX: Final = 1_000
JOINED_ITEMS_MAX: Final = 100
"""The maximum number of changes from several batches that are imported together. One transaction can hold that many
records and their links.
"""
RUN_BYTES_MAX: Final = 32 * 1024 * 1024
SMALL_BYTES: Final = 32 * 1024
"""Queued changes up to this total size count as small, and are processed together with other small work."""
SETUP_CACHE_S: Final = 300.0
"""How long the recorder relies on its last check of an account's basis, protection and records."""
SETUP_KEPT_S: Final = 24 * 3_600.0
"""How long the rest of an account's set-up is kept. It is far shorter than a manager's appointment must still last."""
SETUP_CACHE_MAX: Final = 20_000
ENROLMENTS_AT_ONCE_MAX: Final = 16
"""The number of patients without records whose accounts are set up concurrently."""
_IMPORTED_BEFORE: Final = "records.imported_before"
_ASK_PATIENT: Final = (
    "the patient erased this record's category. The record is retried once she has created the next key, which the "
    "portal asks her to do. She can also run `consilium keys renew`"
)
_FIRST, _RESUME, _AFRESH = range(3)
"""The three attempts to record a set of changes. The first does not check the ledger for earlier attempts, the second
resumes a partly recorded bundle, and the third starts over.
"""


@dataclass(frozen=True, slots=True)
class QueuedBundle:
    """A run of queued changes, presented to the importer as a validated file."""

    path: Path
    bundle: Bundle
    sha256: bytes


@dataclass(slots=True)
class RecordingProgress:
    """The progress of recording a patient's queued changes: the last block height, the number of changes done, and the
    ledger id for each id that the queue assigned.
    """

    height: int = 0
    items: int = 0
    ledger_ids: dict[bytes, bytes] = field(default_factory=dict)


@dataclass(slots=True)
class _EarlierAttempt:
    """The ledger's traces of an earlier attempt: ids that are `recorded` or `unusable`, and a `bundle` to resume."""

    recorded: set[bytes] = field(default_factory=set)
    unusable: set[bytes] = field(default_factory=set)
    bundle: bytes | None = None


class _AccountFacts(NamedTuple):
    """What the database says about an account before a run."""

    has_pending_restrictions: bool
    has_records: bool
    wallet_source: ManagedAccounts | ExternalAccount


class QueueRecorder:
    """Records queued changes.

    `custodians` returns the other custodians, and `recorder` a practitioner's session or None.
    """

    def __init__(
        self,
        session: Session,
        accounts: Accounts,
        journal: IntakeJournal,
        inbox: Inbox,
        withdrawer: RecordWithdrawer,
        *,
        custodians: Callable[[], Awaitable[Mapping[bytes, RpcClient]]],
        recorder: Callable[[bytes], Session | None],
        systems: Sequence[str] = (),
        table: Table | None = None,
    ) -> None:
        self.lost_records = LostRecordFinder(session)
        self._session = session
        self._accounts = accounts
        self._journal = journal
        self._inbox = inbox
        self._withdrawer = withdrawer
        self._custodians = custodians
        self._recorder = recorder
        self._systems = tuple(systems)
        self._table = table
        self._class_maps: dict[bytes, ClassMap] = {}
        self._reconciled_cursors: dict[bytes, Cursor] = {}
        self._expiry_lock = asyncio.Lock()
        self._checked_accounts: set[bytes] = set()
        self._unserved_accounts: set[bytes] = set()
        self._since_s = self._kept_since_s = monotonic_s()
        self._issued_credentials = IssuedCredentials(session.rpc)
        self._catch_ups = Batcher(self._catch_up, WAITING_CALLS_MAX, "rpc.busy")
        self._enrolment_slots = asyncio.Semaphore(ENROLMENTS_AT_ONCE_MAX)

    async def catch_up(self) -> None:
        """Wait until certified state includes all committed blocks, so that another process's records are visible.

        Raises:
            Refused: `rpc.*`.
        """
        await self._catch_ups.call(None)

    async def restore_deaths(self, identity: bytes, part: Share) -> None:
        """Count a death again if a refused part would have corrected it. Raises Refused `rpc.*` or `database.*`."""
        if any(item.kind == "Patient" for item in part.items):
            await recheck_deaths(self._session, self._journal, identity, ())

    async def _catch_up(self, callers: list[None]) -> list[None]:
        await wait_until_visible(self._session.rpc)
        return callers

    async def record(
        self,
        identity: bytes,
        group_id: bytes,
        parts: Sequence[Share],
        progress: RecordingProgress,
        *,
        is_retry: bool,
    ) -> None:
        """Record a patient's batch parts in order, tracking progress in `progress`.

        Errors from `Intake.take` and `RecordWithdrawer` propagate.
        """
        facts = await self._facts_of(identity)
        is_known = identity in self._class_maps or facts.has_records
        if facts.has_pending_restrictions:  # No record may overtake her restriction.
            await submit_pending(self._session, self._journal.database, identity)
        # A run reads the facts again if anything has come in between.
        fresh_facts = facts if is_known and not (is_retry or facts.has_pending_restrictions) else None
        async with contextlib.nullcontext() if is_known else self._enrolment_slots:
            for run_number, (part, queued_items) in enumerate(split_into_runs(parts)):
                items = [
                    item.meaning(lambda record_id: progress.ledger_ids.get(record_id, record_id))
                    for item in queued_items
                ]
                digest = hashlib.sha256(group_id + run_number.to_bytes(4, "big")).digest()
                if not (
                    is_retry and await self._finish_interrupted_run(identity, part, items, digest, progress)
                ):
                    await self._run(
                        identity, part, items, digest, progress, _RESUME if is_retry else _FIRST, fresh_facts
                    )
                progress.items += len(queued_items)
                fresh_facts = None

    async def _facts_of(self, identity: bytes) -> _AccountFacts:
        journal = self._journal
        return await journal.database.read_grouped(
            lambda: _AccountFacts(
                has_pending(journal.database, identity),
                journal.has_records(identity),
                self._accounts.wallet_source(identity),
            )
        )

    async def _run(
        self,
        identity: bytes,
        part: Share,
        changes: Sequence[Item],
        digest: bytes,
        progress: RecordingProgress,
        attempt: int,
        facts: _AccountFacts | None = None,
    ) -> None:
        """Record one run of changes. Each record keeps its assigned id, unless the ledger has an unusable record with
        that id.
        """
        earlier_attempt, facts = _EarlierAttempt(), facts or await self._facts_of(identity)
        if attempt != _FIRST:
            earlier_attempt = await self._earlier_attempt(changes, may_resume=attempt == _RESUME)
        sent_ids = {
            change.record: new_id() if change.record in earlier_attempt.unusable else change.record
            for change in changes
            if change.raw
        }
        changes_to_send = [
            msgspec.structs.replace(change, record=sent_ids[change.record])
            for change in changes
            if change.raw
        ]

        def changed_ids(duplicate_ids: Mapping[bytes, bytes]) -> dict[bytes, bytes]:
            ledger_ids = {
                promised_id: duplicate_ids.get(sent_id, sent_id) for promised_id, sent_id in sent_ids.items()
            }
            return {
                promised_id: ledger_id
                for promised_id, ledger_id in ledger_ids.items()
                if ledger_id != promised_id
            }

        async def save_progress(duplicate_ids: Mapping[bytes, bytes]) -> None:
            if id_mapping := changed_ids(duplicate_ids):
                await self._inbox.database.write_grouped(
                    self._inbox.save_run, identity, digest, Run(id_mapping, is_done=False)
                )

        async def find_lost(record_ids: Collection[bytes]) -> Collection[bytes]:
            lost_ids = await self.lost_records.among(record_ids)
            if not lost_ids.isdisjoint(sent_ids.values()):
                raise Refused(
                    "records.id_taken", "a lost record has this id"
                )  # The next attempt uses new ids.
            return lost_ids

        run = QueuedRun(
            deletions_of(changes),
            save_progress,
            self._withdrawer.erase,
            partial(self._queue_deletions, part.source, digest),
            find_lost,
            earlier_attempt.recorded,
            earlier_attempt.bundle,
            b"" if attempt == _AFRESH else digest,
            attempt == _FIRST and sum(len(change.raw or b"") for change in changes) <= SMALL_BYTES,
            writer=part.recorder or part.writer,
            has_records=facts.has_records,
        )
        was_set_up = identity in self._class_maps
        try:
            intake = await self._build_importer(part, identity, facts)
            import_result = await intake.take(self._as_import_file(part, changes_to_send, digest), run=run)
        except Refused as refusal:
            self._class_maps.pop(identity, None)  # The patient's compartments may have changed.
            if refusal.code == "erasure.erased":
                await self.catch_up()
                if not await epochs.erased_keys(self._session, identity):
                    raise
                # The next attempt creates the category's new key, if this institution has the patient's wallet.
                if not was_set_up:
                    raise Refused(KEY_ERASED, _ASK_PATIENT) from None
                await self._run(identity, part, changes, digest, progress, max(attempt, _RESUME))
                return
            if attempt == _AFRESH or refusal.code != "records.id_taken":
                raise
            # The run was recorded after the backup that the queue was restored from, or an earlier attempt's
            # transaction was still on its way.
            await self.catch_up()
            await self._run(identity, part, changes, digest, progress, attempt + 1)
            return
        if not import_result.imported.records:
            # The journal has no entry for this run, and repeating it would undo later runs.
            await self._inbox.database.write_grouped(
                self._inbox.save_run, identity, digest, Run(changed_ids(import_result.same), is_done=True)
            )
        progress.height = max(progress.height, import_result.imported.height)
        progress.ledger_ids |= changed_ids(import_result.same)

    async def _earlier_attempt(self, changes: Sequence[Item], *, may_resume: bool) -> _EarlierAttempt:
        """Return the records that an earlier attempt has already stored on the ledger under these changes' ids."""
        record_ids = [change.record for change in changes if change.raw]
        lookups = zip(record_ids, await self._session.states(records.RECORDS, record_ids), strict=True)
        records_by_id = {record_id: record for record_id, record in lookups if record is not None}
        own_bundle_ids = {
            record.bundle for record in records_by_id.values() if record.author == self._session.identity
        }
        bundles = {
            bundle_id: await self._session.state(records.BUNDLES, self._session.identity, bundle_id)
            for bundle_id in own_bundle_ids
        }
        complete_bundle_ids = {
            bundle_id for bundle_id, bundle in bundles.items() if bundle is not None and bundle.complete
        }
        attempt = _EarlierAttempt(
            bundle=min(own_bundle_ids - complete_bundle_ids, default=None) if may_resume else None
        )
        finished_ids = [
            record_id for record_id, record in records_by_id.items() if record.bundle in complete_bundle_ids
        ]
        # If an envelope is lost, the queue has the only copy.
        intact_flags = await in_parts(
            finished_ids, lambda record_id: is_intact(self._session, records_by_id[record_id])
        )
        attempt.recorded = set(itertools.compress(finished_ids, intact_flags))
        attempt.unusable = {
            record_id
            for record_id in records_by_id.keys() - attempt.recorded
            if records_by_id[record_id].bundle != attempt.bundle
        }
        return attempt

    async def _queue_deletions(
        self, source: str, digest: bytes, identity: bytes, deletions: Sequence[Deletion]
    ) -> None:
        """Queue deletions in another patient's chart as a separate batch, because only the holder of that patient's
        lease may change the chart.
        """
        person = minimal_patient(identity).person
        items = [
            Item(
                b"", deletion.kind, None, deletion.reference, None, None, deletion.is_error, deletion.version
            )
            for deletion in deletions
        ]
        encoded_part = encode(Share(source, person.raw, None, items))
        key = hashlib.sha256(digest + identity).digest()
        row = Row(
            key,
            [None] * len(items),
            [(identity, encoded_part)],
            [QueuedPatient(identity, encode(person))],
            [],
            priorities=[(identity, RESTRICTION if any(item.is_error for item in items) else LIVE)],
        )
        await asyncio.to_thread(self._inbox.store_batches, [row])

    async def _finish_interrupted_run(
        self,
        identity: bytes,
        part: Share,
        changes: Sequence[Item],
        digest: bytes,
        progress: RecordingProgress,
    ) -> bool:
        """Return whether an interrupted import of these changes reached the ledger, and finish the import if so.

        Raises Refused if that is unknown.
        """
        intake = await self._build_importer(part, identity, await self._facts_of(identity))
        run = await asyncio.to_thread(self._inbox.load_run, digest)
        if not run.is_done and await _is_new(intake, self._as_import_file(part, changes, digest)):
            return False
        await intake.correct(identity)
        progress.ledger_ids |= run.same
        progress.height = int((await self._session.rpc.status())["height"])
        return True

    async def _build_importer(self, part: Share, identity: bytes, facts: _AccountFacts) -> Intake:
        other_custodians = await self._custodians()
        async with self._expiry_lock:
            if (
                monotonic_s() - self._since_s > SETUP_CACHE_S
                or len(self._reconciled_cursors) > SETUP_CACHE_MAX
            ):
                await self._expire_caches()
        return Intake(
            self._session.rpc,
            self._session.genesis,
            self._session.wallet,
            facts.wallet_source,
            self._journal,
            other_custodians=other_custodians,
            systems=self._systems,
            operator_choice=OperatorChoice(identity, basis="verified"),
            table=self._table,
            recorder=self._signer(part.recorder),
            class_map_cache=self._class_maps,
            checked_accounts=self._checked_accounts,
            is_queued=partial(has_record, self._journal.database),
            unserved_accounts=self._unserved_accounts,
            reconciled=self._reconciled_cursors,
            issued=self._issued_credentials,
        )

    async def _expire_caches(self) -> None:
        """Forget the accounts' checks, and also their set-up if repeating it could repair something.

        That is so if a recovery may have discarded it, or if a custodian has missed its key shares.
        """
        if (
            monotonic_s() - self._kept_since_s > SETUP_KEPT_S
            or len(self._class_maps) > SETUP_CACHE_MAX
            or await may_have_lost_blocks(self._session)
        ):
            self._class_maps.clear()
            self._kept_since_s = monotonic_s()
        # An account that is being set up is not cached yet, so it must stay listed.
        for account in self._unserved_accounts & self._class_maps.keys():
            del self._class_maps[account]
            self._unserved_accounts.remove(account)
        self._checked_accounts.clear()
        self._reconciled_cursors.clear()
        self._since_s = monotonic_s()

    def _signer(self, practitioner: bytes) -> Session | None:
        """Return a logged-in practitioner's session on the recorder's own client, which batches its requests."""
        if not practitioner or (practitioner_session := self._recorder(practitioner)) is None:
            return None
        institution_session = self._session
        return Session(
            institution_session.rpc,
            institution_session.genesis,
            practitioner_session.wallet,
            clock_ms=lambda: practitioner_session.clock_ms,
            sender=practitioner,
        )

    def _as_import_file(self, part: Share, changes: Sequence[Item], digest: bytes) -> QueuedBundle:
        return QueuedBundle(Path(part.source), bundle_of(part, changes, digest), digest)


def bundle_of(part: Share, changes: Sequence[Item], digest: bytes) -> Bundle:
    """Return a run's new versions as the bundle that the importer reads."""
    entries = _entries(changes, is_in_report=_is_fhir_report(part))
    return document(Person(part.patient, part.patient_url), entries, digest).bundle


async def _is_new(intake: Intake, file: QueuedBundle) -> bool:
    try:
        await intake.require_new(file)
    except Refused as refusal:
        # If a block includes the saved transaction after all, the ledger refuses the second record with the same id.
        if is_signer_refused(refusal):
            return True
        if refusal.code != _IMPORTED_BEFORE:
            raise
        return False
    return True


def split_into_runs(parts: Sequence[Share]) -> Iterator[tuple[Share, list[Item]]]:
    """Split batch parts into runs of independent changes, preserving order.

    A FHIR report shares no run with other parts, so that the importer can tell its Patient from a registration.
    """
    run: list[Item] = []
    run_names: set[str] = set()
    last_part, run_bytes, run_has_report = None, 0, False
    for part in parts:
        is_report = _is_fhir_report(part)
        for changes in _split_independent(part.items):
            resource_names = {
                name for change in changes for name in (*_resource_names(change), *_groups(change))
            }
            added_bytes = sum(len(change.raw or b"") for change in changes)
            if last_part is not None and (
                (part.recorder, part.writer) != (last_part.recorder, last_part.writer)
                or is_report
                or run_has_report
                or not run_names.isdisjoint(resource_names)
                or len(run) + len(changes) > JOINED_ITEMS_MAX
                or run_bytes + added_bytes > RUN_BYTES_MAX
            ):
                yield last_part, run
                run, run_names, run_bytes = [], set(), 0
            last_part, run_has_report = part, is_report
            run += changes
            run_names |= resource_names
            run_bytes += added_bytes
    if last_part is not None:
        yield last_part, run


def _is_fhir_report(part: Share) -> bool:
    """Return whether a part has a Patient beside results. An HL7 v2 message says so in its versions instead."""
    return is_queued_report(part.source, {change.kind for change in part.items if change.version is None})


def _split_independent(changes: Sequence[Item]) -> Iterator[list[Item]]:
    """Split a patient's changes into runs. A new run starts when a resource repeats or a size limit is reached."""
    run_changes: list[Item] = []
    run_names: set[str] = set()
    run_bytes = 0
    for change in changes:
        resource_names, change_bytes = _resource_names(change), len(change.raw or b"")
        if run_changes and (
            not run_names.isdisjoint(resource_names)
            or len(run_changes) == RUN_ITEMS_MAX
            or run_bytes + change_bytes > RUN_BYTES_MAX
        ):
            yield run_changes
            run_changes, run_names, run_bytes = [], set(), 0
        run_changes.append(change)
        run_names |= resource_names
        run_bytes += change_bytes
    if run_changes:
        yield run_changes


def _resource_names(change: Item) -> set[str]:
    """Return every URL, id and key that identifies the resource which a change affects."""
    names = (
        change.full_url,
        f"{change.kind}/{change.id}" if change.id else None,
        change.record.hex(),
        change.condition and change.condition.record.hex(),
        change.version and change.version.key,
    )
    return {name for name in names if name}


def _groups(change: Item) -> set[str]:
    return set() if change.version is None else {change.version.group, *change.version.replaces} - {""}


def deletions_of(changes: Sequence[Item]) -> list[Deletion]:
    """Return a run's deletions."""
    return [
        Deletion(change.kind, change.reference, change.record, change.version, change.is_error)
        for change in changes
        if change.raw is None
    ]


def _entries(changes: Sequence[Item], *, is_in_report: bool) -> list[Entry]:
    entries: list[Entry] = []
    start = 0
    for change in changes:
        if change.raw is not None:
            span = (start, start + len(change.raw))
            entries.append(
                Entry(
                    len(entries),
                    change.full_url,
                    change.kind,
                    change.id,
                    span,
                    change.raw,
                    change.condition,
                    change.record,
                    change.version,
                    is_in_report=is_in_report,
                )
            )
            start = span[1]
    return entries
