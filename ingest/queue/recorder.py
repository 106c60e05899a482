"""Record one patient's queued changes on the ledger, using the file importer.

Independent changes form one *run*, which is one bundle and if possible one transaction. Dependent changes, such as
two versions of a resource, go into consecutive runs. An interrupted run is recognised by its digest.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import msgspec

from consilium.client.events import wait_until_visible
from consilium.client.operations.network.history import in_parts
from consilium.client.rpc import RpcClient
from consilium.client.session import Session, new_id
from consilium.client.wallet.classes import ClassMap
from consilium.contracts.records import records, tombstones
from consilium.ingest.classification.table import Table
from consilium.ingest.intake import Intake
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.patient_matching import OperatorChoice
from consilium.ingest.queue.accounts import Accounts
from consilium.ingest.queue.contents import Item, Person, Share
from consilium.ingest.queue.inbox import Inbox, Run
from consilium.ingest.queue.patients import document
from consilium.ingest.queue.withdrawals import RecordWithdrawer
from consilium.ingest.validation.bundle import Bundle, Entry
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s

RUN_ITEMS_MAX: Final = 1_000
RUN_BYTES_MAX: Final = 32 * 1024 * 1024
WELCOMED_S: Final = 300.0
"""How long an account's completed set-up is cached."""
_BEFORE: Final = "records.imported_before"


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
        self._since_s = monotonic_s()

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
        for number, (share, promised) in enumerate(runs(shares)):
            items = [item.meaning(lambda one: arrived.same.get(one, one)) for item in promised]
            if items[0].raw is None:
                await self._withdrawing.erase(identity, items)
                items = await self._withdrawing.last_versions(identity, items)
            if items:
                digest = hashlib.sha256(batch + number.to_bytes(4, "big")).digest()
                await self._one(identity, share, items, digest, arrived, is_again=is_again)
            arrived.items += len(promised)

    async def _one(
        self,
        identity: bytes,
        share: Share,
        items: Sequence[Item],
        digest: bytes,
        arrived: RecordingProgress,
        *,
        is_again: bool,
    ) -> None:
        if is_again and await self._arrived_before(identity, share, items, digest, arrived):
            return
        recorded = await self._recorded(items) if is_again else set()
        # A retry uses new ids, because the ledger may hold some records under the first ones.
        ids = {
            one.record: new_id() if is_again and one.record not in recorded else one.record for one in items
        }
        renamed = [msgspec.structs.replace(one, record=ids[one.record]) for one in items]

        def meant(known: Mapping[bytes, bytes]) -> dict[bytes, bytes]:
            stand = {promised: known.get(sent, sent) for promised, sent in ids.items()}
            return {promised: record for promised, record in stand.items() if record != promised}

        async def keep(known: Mapping[bytes, bytes]) -> None:
            if same := meant(known):
                await asyncio.to_thread(self._inbox.note_run, identity, digest, Run(same, is_done=False))

        try:
            intake = await self._intake(share, identity)
            taken = await intake.take(self._file(share, renamed, digest), keep_same=keep, recorded=recorded)
        except Refused as refusal:
            self._welcomed.pop(identity, None)  # The patient's compartments may have changed.
            if is_again or refusal.code != "records.id_taken":
                raise
            # The queue has been restored from a backup, and the run was recorded after that backup.
            await self.catch_up()
            await self._one(identity, share, items, digest, arrived, is_again=True)
            return
        if not taken.imported.records:
            # The journal has no entry for this run, and repeating it would undo later runs.
            await asyncio.to_thread(
                self._inbox.note_run, identity, digest, Run(meant(taken.same), is_done=True)
            )
        arrived.height = max(arrived.height, taken.imported.height)
        arrived.same |= meant(taken.same)

    async def _recorded(self, items: Sequence[Item]) -> set[bytes]:
        """Return the ids of the items that the ledger has, although a restored import journal does not know them."""
        found = await in_parts(items, lambda item: self._is_recorded(item.record))
        return {item.record for item, is_recorded in zip(items, found, strict=True) if is_recorded}

    async def _is_recorded(self, identifier: bytes) -> bool:
        """Return whether a record is readable or erased. If its envelope is lost, the queue has the only copy."""
        record = await self._session.state(records.RECORDS, identifier)
        if record is None or record.author != self._session.identity:
            return False
        if record.envelope == tombstones.BLANK:
            return True
        bundle = await self._session.state(records.BUNDLES, record.author, record.bundle)
        if bundle is None or not bundle.complete:
            return False
        try:
            await self._session.rpc.get_envelope(record.envelope)
        except Refused as refusal:
            if refusal.code not in ("vault.unknown", "vault.oversized", "vault.deleted"):
                raise
            return refusal.code != "vault.unknown"
        return True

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
        if monotonic_s() - self._since_s > WELCOMED_S:
            self._welcomed.clear()
            self._since_s = monotonic_s()
        return Intake(
            self._session.rpc,
            self._session.genesis,
            self._session.wallet,
            await asyncio.to_thread(self._accounts.of, identity),
            self._journal,
            others=others,
            systems=self._systems,
            word=OperatorChoice(identity),
            table=self._table,
            recorder=self._recorder(share.recorder) if share.recorder else None,
            welcomed=self._welcomed,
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
    first: Share | None = None
    named: set[str] = set()
    size = 0
    for share in shares:
        for item in share.items:
            called = {item.full_url, f"{item.kind}/{item.id}" if item.id else None, item.record.hex()} - {
                None
            }
            if item.condition is not None and item.condition.record:
                called.add(item.condition.record.hex())
            length = len(item.raw or b"")
            if first is not None and (
                share.recorder != first.recorder
                or (item.raw is None) is not (run[0].raw is None)
                or not named.isdisjoint(called)
                or len(run) == RUN_ITEMS_MAX
                or size + length > RUN_BYTES_MAX
            ):
                yield first, run
                run, first, named, size = [], None, set(), 0
            first = share
            run.append(item)
            named |= called  # type: ignore[arg-type]
            size += length
    if first is not None:
        yield first, run


def _entries(items: Sequence[Item]) -> list[Entry]:
    entries, start = [], 0
    for index, one in enumerate(items):
        raw = one.raw or b""
        span = (start, start + len(raw))
        entries.append(Entry(index, one.full_url, one.kind, one.id, span, raw, one.condition, one.record))
        start = span[1]
    return entries
