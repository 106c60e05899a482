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
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from consilium.client.events import wait_until_visible
from consilium.client.operations.network.history import in_parts
from consilium.client.rpc import Cursor, RpcClient
from consilium.client.session import Session, new_id
from consilium.client.wallet.classes import ClassMap
from consilium.contracts.records import records, tombstones
from consilium.ingest.chart_import import QueuedRun
from consilium.ingest.classification.part2 import IssuedCredentials
from consilium.ingest.classification.table import Table
from consilium.ingest.intake import Intake
from consilium.ingest.matching.deduplication import Deletion
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.patient_matching import OperatorChoice
from consilium.ingest.queue.accounts import Accounts
from consilium.ingest.queue.contents import Item, Person, Share, encode
from consilium.ingest.queue.inbox import Inbox, QueuedPatient, Row, Run
from consilium.ingest.queue.patients import document, nameless
from consilium.ingest.queue.withdrawals import RecordWithdrawer
from consilium.ingest.validation.bundle import Bundle, Entry
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s

RUN_ITEMS_MAX: Final = 1_000
JOINED_ITEMS_MAX: Final = 100
"""Parts are joined into one run up to this size, at which one transaction still holds its records and their links."""
RUN_BYTES_MAX: Final = 32 * 1024 * 1024
SMALL_BYTES: Final = 32 * 1024
"""Up to this size, a batch, group or run counts as small, and is processed together with others."""
WELCOMED_S: Final = 300.0
"""How long an account's completed set-up is cached."""
WELCOMED_MAX: Final = 20_000
ENROLMENTS_AT_ONCE_MAX: Final = 16
"""The number of patients without records whose accounts are set up concurrently."""
_BEFORE: Final = "records.imported_before"
_FIRST, _RESUME, _AFRESH = range(3)
"""The attempts at a run: without looking at the ledger, continuing what it has, and abandoning that."""


@dataclass(frozen=True, slots=True)
class QueuedBundle:
    """A run of queued changes, presented to the importer as a validated file."""

    path: Path
    bundle: Bundle
    sha256: bytes


@dataclass(slots=True)
class RecordingProgress:
    """A group's progress: the last block height, the number of items done, and the ledger ids of assigned ids."""

    height: int = 0
    items: int = 0
    same: dict[bytes, bytes] = field(default_factory=dict)


@dataclass(slots=True)
class _EarlierAttempt:
    """What the ledger has of a run: ids that are `recorded` or `unusable`, and a `bundle` to resume."""

    recorded: set[bytes] = field(default_factory=set)
    unusable: set[bytes] = field(default_factory=set)
    bundle: bytes | None = None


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
        withdrawing: RecordWithdrawer,
        *,
        custodians: Callable[[], Awaitable[Mapping[bytes, RpcClient]]],
        recorder: Callable[[bytes], Session | None],
        systems: Sequence[str] = (),
        table: Table | None = None,
    ) -> None:
        self._session = session
        self._accounts = accounts
        self._journal = journal
        self._inbox = inbox
        self._withdrawing = withdrawing
        self._custodians = custodians
        self._recorder = recorder
        self._systems = tuple(systems)
        self._table = table
        self._welcomed: dict[bytes, ClassMap] = {}
        self._reconciled: dict[bytes, Cursor] = {}
        self._since_s = monotonic_s()
        self._issued = IssuedCredentials(session.rpc)
        self._enrolling = asyncio.Semaphore(ENROLMENTS_AT_ONCE_MAX)

    async def catch_up(self) -> None:
        """Wait until certified state includes all committed blocks, so that another process's records are visible.

        Raises:
            Refused: `rpc.*`.
        """
        await wait_until_visible(self._session.rpc)

    async def record(
        self,
        identity: bytes,
        batch: bytes,
        shares: Sequence[Share],
        arrived: RecordingProgress,
        *,
        is_again: bool,
    ) -> None:
        """Record a patient's batch parts in order, tracking progress in `arrived`.

        Errors from `Intake.take` and `RecordWithdrawer` propagate.
        """
        journal = self._journal
        is_known = identity in self._welcomed or await journal.database.read_grouped(
            journal.has_records, identity
        )
        async with contextlib.nullcontext() if is_known else self._enrolling:
            for number, (share, promised) in enumerate(runs(shares)):
                items = [item.meaning(lambda one: arrived.same.get(one, one)) for item in promised]
                digest = hashlib.sha256(batch + number.to_bytes(4, "big")).digest()
                if not (is_again and await self._arrived_before(identity, share, items, digest, arrived)):
                    await self._run(identity, share, items, digest, arrived, _RESUME if is_again else _FIRST)
                arrived.items += len(promised)

    async def _run(
        self,
        identity: bytes,
        share: Share,
        items: Sequence[Item],
        digest: bytes,
        arrived: RecordingProgress,
        attempt: int,
    ) -> None:
        """Record a run. A record keeps its promised id, unless the ledger has an unusable record under it."""
        earlier = _EarlierAttempt()
        if attempt != _FIRST:
            earlier = await self._earlier_attempt(items, may_resume=attempt == _RESUME)
        ids = {
            one.record: new_id() if one.record in earlier.unusable else one.record for one in items if one.raw
        }
        renamed = [msgspec.structs.replace(one, record=ids[one.record]) for one in items if one.raw]

        def meant(known: Mapping[bytes, bytes]) -> dict[bytes, bytes]:
            stand = {promised: known.get(sent, sent) for promised, sent in ids.items()}
            return {promised: record for promised, record in stand.items() if record != promised}

        async def keep(known: Mapping[bytes, bytes]) -> None:
            if same := meant(known):
                await self._inbox.database.write_grouped(
                    self._inbox.note_run, identity, digest, Run(same, is_done=False)
                )

        run = QueuedRun(
            [_deletion(one) for one in items if one.raw is None],
            keep,
            self._withdrawing.erase,
            partial(self._queue_deletions, share.source, digest),
            earlier.recorded,
            earlier.bundle,
            b"" if attempt == _AFRESH else digest,
            attempt == _FIRST and sum(len(one.raw or b"") for one in items) <= SMALL_BYTES,
        )
        try:
            intake = await self._intake(share, identity)
            taken = await intake.take(self._file(share, renamed, digest), run=run)
        except Refused as refusal:
            self._welcomed.pop(identity, None)  # The patient's compartments may have changed.
            if attempt == _AFRESH or refusal.code != "records.id_taken":
                raise
            # The run was recorded after the backup that the queue was restored from, or an earlier attempt's
            # transaction was still on its way.
            await self.catch_up()
            await self._run(identity, share, items, digest, arrived, attempt + 1)
            return
        if not taken.imported.records:
            # The journal has no entry for this run, and repeating it would undo later runs.
            await self._inbox.database.write_grouped(
                self._inbox.note_run, identity, digest, Run(meant(taken.same), is_done=True)
            )
        arrived.height = max(arrived.height, taken.imported.height)
        arrived.same |= meant(taken.same)

    async def _earlier_attempt(self, items: Sequence[Item], *, may_resume: bool) -> _EarlierAttempt:
        """Return what the ledger has under the items' ids."""
        identifiers = [one.record for one in items if one.raw]
        known = zip(identifiers, await self._session.states(records.RECORDS, identifiers), strict=True)
        taken = {identifier: record for identifier, record in known if record is not None}
        own = {one.bundle for one in taken.values() if one.author == self._session.identity}
        bundles = {
            one: await self._session.state(records.BUNDLES, self._session.identity, one) for one in own
        }
        complete = {one for one, bundle in bundles.items() if bundle is not None and bundle.complete}
        found = _EarlierAttempt(bundle=min(own - complete, default=None) if may_resume else None)
        finished = [one for one, record in taken.items() if record.bundle in complete]
        is_kept = await in_parts(finished, lambda one: self._is_kept(taken[one]))
        found.recorded = set(itertools.compress(finished, is_kept))
        found.unusable = {one for one in taken.keys() - found.recorded if taken[one].bundle != found.bundle}
        return found

    async def _is_kept(self, record: records.Record) -> bool:
        """Return whether a record is readable or erased. If its envelope is lost, the queue has the only copy."""
        if record.envelope == tombstones.BLANK:
            return True
        try:
            await self._session.rpc.get_envelope(record.envelope)
        except Refused as refusal:
            if refusal.code not in ("vault.unknown", "vault.oversized", "vault.deleted"):
                raise
            return refusal.code != "vault.unknown"
        return True

    async def _queue_deletions(
        self, source: str, digest: bytes, identity: bytes, deletions: Sequence[Deletion]
    ) -> None:
        """Queue deletions for another patient, whose chart only the holder of their lease may change."""
        person = nameless(identity).person
        items = [
            Item(b"", one.kind, None, one.reference, None, None, one.is_error, one.version)
            for one in deletions
        ]
        share = encode(Share(source, person.raw, None, items))
        key = hashlib.sha256(digest + identity).digest()
        row = Row(
            key, [None] * len(items), [(identity, share)], [QueuedPatient(identity, encode(person))], []
        )
        await asyncio.to_thread(self._inbox.keep, [row])

    async def _arrived_before(
        self, identity: bytes, share: Share, items: Sequence[Item], digest: bytes, arrived: RecordingProgress
    ) -> bool:
        """Return whether an interrupted run reached the ledger, and finish it if so.

        Raises Refused if that is unknown.
        """
        intake = await self._intake(share, identity)
        run = await asyncio.to_thread(self._inbox.noted_run, digest)
        if not run.is_done and await _is_new(intake, self._file(share, items, digest)):
            return False
        await intake.correct(identity)
        arrived.same |= run.same
        arrived.height = int((await self._session.rpc.status())["height"])
        return True

    async def _intake(self, share: Share, identity: bytes) -> Intake:
        others = await self._custodians()
        if monotonic_s() - self._since_s > WELCOMED_S or len(self._reconciled) > WELCOMED_MAX:
            self._welcomed.clear()
            self._reconciled.clear()
            self._since_s = monotonic_s()
        return Intake(
            self._session.rpc,
            self._session.genesis,
            self._session.wallet,
            await self._journal.database.read_grouped(self._accounts.of, identity),
            self._journal,
            others=others,
            systems=self._systems,
            word=OperatorChoice(identity, basis="verified"),
            table=self._table,
            recorder=self._signer(share.recorder),
            welcomed=self._welcomed,
            reconciled=self._reconciled,
            issued=self._issued,
        )

    def _signer(self, practitioner: bytes) -> Session | None:
        """Return a logged-in practitioner's session on the recorder's own client, which batches its requests."""
        if not practitioner or (known := self._recorder(practitioner)) is None:
            return None
        own = self._session
        return Session(
            own.rpc, own.genesis, known.wallet, clock_ms=lambda: known.clock_ms, sender=practitioner
        )

    def _file(self, share: Share, items: Sequence[Item], digest: bytes) -> QueuedBundle:
        person = Person(share.patient, share.patient_url)
        return QueuedBundle(Path(share.source), document(person, _entries(items), digest).bundle, digest)


async def _is_new(intake: Intake, file: QueuedBundle) -> bool:
    try:
        await intake.require_new(file)
    except Refused as refusal:
        if refusal.code != _BEFORE:
            raise
        return False
    return True


def runs(shares: Sequence[Share]) -> Iterator[tuple[Share, list[Item]]]:
    """Split batch parts into runs of independent changes, preserving order."""
    run: list[Item] = []
    named: set[str] = set()
    last, size = None, 0
    for share in shares:
        for items in _independent(share.items):
            names = {name for item in items for name in (*_names(item), *_groups(item))}
            length = sum(len(item.raw or b"") for item in items)
            if last is not None and (
                share.recorder != last.recorder
                or not named.isdisjoint(names)
                or len(run) + len(items) > JOINED_ITEMS_MAX
                or size + length > RUN_BYTES_MAX
            ):
                yield last, run
                run, named, size = [], set(), 0
            last = share
            run += items
            named |= names
            size += length
    if last is not None:
        yield last, run


def _independent(items: Sequence[Item]) -> Iterator[list[Item]]:
    """Divide one part's items where a resource occurs again, or where they exceed a run's limits."""
    some: list[Item] = []
    named: set[str] = set()
    size = 0
    for item in items:
        names, length = _names(item), len(item.raw or b"")
        if some and (
            not named.isdisjoint(names) or len(some) == RUN_ITEMS_MAX or size + length > RUN_BYTES_MAX
        ):
            yield some
            some, named, size = [], set(), 0
        some.append(item)
        named |= names
        size += length
    if some:
        yield some


def _names(item: Item) -> set[str]:
    """Return every name of the resource that an item changes."""
    names = (
        item.full_url,
        f"{item.kind}/{item.id}" if item.id else None,
        item.record.hex(),
        item.condition and item.condition.record.hex(),
        item.version and item.version.key,
    )
    return {one for one in names if one}


def _groups(item: Item) -> set[str]:
    return set() if item.version is None else {item.version.group, *item.version.replaces} - {""}


def _deletion(item: Item) -> Deletion:
    return Deletion(item.kind, item.reference, item.record, item.version, item.is_error)


def _entries(items: Sequence[Item]) -> list[Entry]:
    entries: list[Entry] = []
    start = 0
    for one in items:
        if one.raw is not None:
            span = (start, start + len(one.raw))
            entries.append(
                Entry(
                    len(entries),
                    one.full_url,
                    one.kind,
                    one.id,
                    span,
                    one.raw,
                    one.condition,
                    one.record,
                    one.version,
                )
            )
            start = span[1]
    return entries
