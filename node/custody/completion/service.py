"""Erase the parts that an erasure has left of the institution's own records.

For example, a guardian erases a result, but may not read the HL7 v2 message that contains it. The author's node finds
that message, and requests a follow-up (`client.follow_ups`). The ledger makes every author's request wait, so the node
carries it out 30 days later. Only then does it attest the first erasure, which is therefore not complete until then.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import msgspec

from consilium.client import follow_ups
from consilium.client.content_ids import move_erasure_id
from consilium.client.crypto import boxes
from consilium.client.operations.charts.family import Family, batches_of, split_files
from consilium.client.operations.charts.moving import made_of
from consilium.client.operations.charts.record_links import ChartLinks, Links, is_stored_part
from consilium.client.wallet import Wallet
from consilium.contracts.erasure import erasure_types
from consilium.contracts.erasure.erasure_types import ERASURES, Erased, Erasure, ErasureBasis
from consilium.contracts.kernel import keys
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.records.records import RECORDS
from consilium.contracts.registry import operation
from consilium.formats.fhir.referrals import DOCUMENT_TYPES
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import Operation
from consilium.node.consensus.ports import OperationSubmitter
from consilium.node.custody.completion.own_chart import OwnCharts
from consilium.node.custody.completion.suspected_parts import suspected_parts
from consilium.runtime.jobs import Periodic, code_of, despite_failures
from consilium.runtime.periodic import Pause
from consilium.storage import schema
from consilium.storage.chain import ChainStore
from consilium.storage.kv import KeyValue
from consilium.storage.vault.erasure_work import ErasureWork
from consilium.storage.vault.pending_attestations import PendingErasures

MOVE_MS_MAX: Final = 24 * 60 * 60 * 1_000
"""The time within which a move's erasure follows its copy, even if the move was interrupted."""
IDLE_S: Final = 2.0
BUSY_PAUSE_S: Final = 0.05
ERASURES_PER_ROUND_MAX: Final = 50
SCAN_PAGE_ROWS: Final = 1_000
_SCANNED: Final = b"done"


class _Work(msgspec.Struct, frozen=True):
    """What one erasure still needs. The parts are unknown until `batches` is set.

    Attributes:
        links: The erased records' links, encrypted for the institution. They are deleted when the parts are known.
        batches: The basis and the records of each follow-up.
        shared: The follow-ups that must not be carried out, because a new record needs their parts.
        is_done: Whether only the attestation is missing.
    """

    links: bytes = b""
    batches: list[tuple[ErasureBasis, list[bytes]]] | None = None
    shared: tuple[bytes, ...] = ()
    is_done: bool = False


class ErasureCompletion:
    """Follows up the erasures of one institution's records. Synchronous methods block, so call them in a thread."""

    def __init__(
        self,
        wallet: Wallet,
        chain: ChainStore,
        store: KeyValue,
        charts: OwnCharts,
        attestations: PendingErasures,
        submitter: OperationSubmitter,
    ) -> None:
        self._wallet, self._chain, self._charts = wallet, chain, charts
        self._attestations, self._submitter = attestations, submitter
        self._rows = ErasureWork(store, schema.ERASURE_UNFINISHED)
        self._scan = ErasureWork(store, schema.ERASURES_SCANNED)
        self._is_scanned = self._scan.get(b"") == _SCANNED
        self._lock = threading.Lock()
        self._turns = dict.fromkeys(self._rows.ids())
        """The unfinished erasures, in the order of their next turns."""
        self._next_checks_ms: dict[bytes, int] = {}
        """When the chart may be read again for a follow-up whose parts another author's record may need."""
        self._problems: dict[bytes, str] = {}

    def job(self, is_current: Callable[[], bool]) -> Periodic:
        """Declare the job. It waits while the node is behind, because an old state lacks some records."""

        async def work() -> Pause | None:
            return await self.round() if is_current() else None

        return Periodic(
            "erasure completion", IDLE_S, work, problem=lambda: next(iter(self._problems.values()), "")
        )

    def is_waiting(self, erasure_id: bytes) -> bool:
        """Return whether the institution must not attest an erasure yet."""
        work = self._load(erasure_id)
        return work is not None and not work.is_done

    def note(self, erased: Erased) -> None:
        """Remember an erasure that may have left parts. Call this while its records can still be read."""
        if not self._may_leave_parts(erased.erasure):
            return
        digests, links_by_id = dict(zip(erased.records or (), erased.envelopes, strict=False)), {}
        for record_id in digests:
            with suppress(Refused):  # An outage of the object store must not delay the deletion.
                if not is_stored_part(record_id) and (links := self._charts.links(record_id, digests)):
                    links_by_id[record_id.hex()] = links
        encrypted_links = boxes.seal_to(self._wallet.encryption.public, msgspec.msgpack.encode(links_by_id))
        with self._lock:
            if links_by_id or self._rows.get(erased.erasure) is None:
                self._save(erased.erasure, _Work(encrypted_links))
                self._turns = {erased.erasure: None} | self._turns

    async def round(self) -> Pause | None:
        """Scan one page of the state for earlier erasures, and take the next step of some unfinished ones."""
        if not self._is_scanned:
            await asyncio.to_thread(self._scan_page)
        erasure_ids = await asyncio.to_thread(self._take_turns) if self._turns else []
        await despite_failures(partial(self._advance, erasure_id) for erasure_id in erasure_ids)
        return None if self._is_scanned else Pause(BUSY_PAUSE_S)

    def _take_turns(self) -> list[bytes]:
        with self._lock:
            erasure_ids = list(self._turns)[:ERASURES_PER_ROUND_MAX]
            for erasure_id in erasure_ids:
                self._turns[erasure_id] = self._turns.pop(erasure_id)
        return erasure_ids

    async def _advance(self, erasure_id: bytes) -> None:
        try:
            next_operation = await asyncio.to_thread(self._next_operation, erasure_id)
            code = "ok" if next_operation is None else await self._submitter.submit(next_operation)
        except Refused as refusal:
            code = code_of(refusal)
        self._problems.pop(erasure_id, None)
        if code not in ("ok", "erasure.erased", "erasure.id_taken", "erasure.not_pending"):
            self._problems[erasure_id] = code

    def _scan_page(self) -> None:
        """Find the erasures that an earlier release has applied. The cursor is stored, so a restart continues."""
        rows = list(self._chain.state_rows(self._scan.get(b"") or b"", SCAN_PAGE_ROWS))
        for _, key, _ in rows:
            if key[:1] == keys.ERASURE:
                self.note(Erased(key[1:], b"", None, [], None, None))
        self._is_scanned = len(rows) < SCAN_PAGE_ROWS
        self._scan.put(b"", _SCANNED if self._is_scanned else rows[-1][0])

    def _may_leave_parts(self, erasure_id: bytes) -> bool:
        state, institution = self._chain.state, self._wallet.identity
        erasure = ERASURES.get(state, erasure_id)
        if erasure is None or institution not in erasure.holders:
            return False
        if erasure.records is None:
            return erasure.compartment is not None
        # New parts may have arrived while a request waited.
        is_immediate = erasure.due_ms == erasure.requested_ms
        if is_immediate and follow_ups.has_coverage(erasure_id, "all-parts"):
            return False
        entries = (RECORDS.get(state, record_id) for record_id in erasure.records)
        is_author = any(entry is not None and entry.author == institution for entry in entries)
        return is_author and follow_ups.parent_of(state, erasure_id, erasure) is None

    def _next_operation(self, erasure_id: bytes) -> Operation | None:
        """Return the request or execution of a follow-up that is due, and release the attestation if none remains."""
        state, institution = self._chain.state, self._wallet.identity
        erasure, work = ERASURES.get(state, erasure_id), self._load(erasure_id)
        if erasure is None or work is None:  # A quorum recovery has lost the erasure.
            self._forget(erasure_id)
            return None
        if (batches := work.batches) is None:
            batches = self._find_parts(erasure_id, erasure, work)
            self._save(erasure_id, work := _Work(batches=batches))
        own_follow_ups, next_id = follow_ups.follow_ups_of(state, erasure_id, erasure.patient, institution)
        requested_ids = {
            part_id for follow_up in own_follow_ups.values() for part_id in follow_up.records or ()
        }
        for basis, batch in batches:
            if part_ids := self._living([part_id for part_id in batch if part_id not in requested_ids]):
                body = erasure_types.RequestErasure(next_id, erasure.patient, part_ids, None, None, basis)
                return operation("erasure.request", body)
        waiting = {
            follow_up_id: follow_up
            for follow_up_id, follow_up in own_follow_ups.items()
            if follow_up.outcome == "pending" and follow_up_id not in work.shared
        }
        for follow_up_id, follow_up in waiting.items():
            if follow_up.basis == follow_ups.SUSPECTED and self._living(follow_up.records or ()):
                continue
            if self._chain.tip.time_ms >= max(follow_up.due_ms, self._next_checks_ms.get(follow_up_id, 0)):
                return self._execution(erasure_id, work, follow_up_id, follow_up)
        if not any(self._living(follow_up.records or ()) for follow_up in waiting.values()):
            if not work.is_done:
                self._save(erasure_id, msgspec.structs.replace(work, is_done=True))
            if institution in erasure.missing:
                self._attestations.add(erasure_id)
            elif not waiting:
                self._forget(erasure_id)
        return None

    def _execution(
        self, erasure_id: bytes, work: _Work, follow_up_id: bytes, follow_up: Erasure
    ) -> Operation | None:
        """Return the operation that carries out a follow-up, unless a record needs its parts or may need them."""
        lines = self._charts.lines(follow_up.patient)
        if follow_up.basis == follow_ups.CERTAIN:  # Other authors could not read its parts in the meantime.
            lines = [line for line in lines if line.author == self._wallet.identity]
        self._charts.read(chart := ChartLinks(lines))
        selection = Family(chart, (), follow_up.records or ()).select("erase")
        if not selection.left:
            self._next_checks_ms.pop(follow_up_id, None)
            return operation("erasure.carry_out", erasure_types.CarryOutErasure(follow_up_id))
        if selection.doubtful:
            self._next_checks_ms[follow_up_id] = self._chain.tip.time_ms + DAY_MS
        else:
            self._save(erasure_id, msgspec.structs.replace(work, shared=(*work.shared, follow_up_id)))
        return None

    def _find_parts(
        self, erasure_id: bytes, erasure: Erasure, work: _Work
    ) -> list[tuple[ErasureBasis, list[bytes]]]:
        """Return the basis and the records of each follow-up that an erasure needs."""
        chart = ChartLinks(self._charts.lines(erasure.patient))
        own_lines = [line for line in chart.lines.values() if line.author == self._wallet.identity]
        named_ids = set(erasure.records or ())
        erased_ids = [
            line.record
            for line in own_lines
            if line.erased
            and (line.record in named_ids or erasure.compartment in (line.compartment, *line.also))
        ]
        is_chosen = self._is_chosen(erasure_id, erasure, chart)
        is_replacement = not is_chosen and (
            follow_ups.has_coverage(erasure_id, "all-parts") or move_erasure_id(erasure_id) in named_ids
        )
        if not erased_ids:
            return []
        plaintext = boxes.open_sealed(self._wallet.encryption, work.links)
        links_by_id = msgspec.msgpack.decode(plaintext, type=dict[str, Links])
        # A replaced record leaves only its content records, and a replaced letter also its shortened copies.
        has_letter = any(links.header.resource_type in DOCUMENT_TYPES for links in links_by_id.values())
        if is_replacement and not (
            has_letter or any(line.visible and is_stored_part(line.record) for line in own_lines)
        ):
            return []
        self._charts.read(chart)
        for hex_id, links in links_by_id.items():
            if (record_id := bytes.fromhex(hex_id)) in chart.lines:
                chart.add(record_id, links)
        family = Family(chart, erased_ids)
        if erasure.records is None:  # A category takes no file or result from another one.
            family = Family(chart, (), family.originals)
        elif (
            family.versions
        ):  # A hold retains a version, or it has an erasure of its own, which takes the parts.
            family = Family(chart, set(erased_ids) - chart.versions(family.versions))
        selection = family.select("erase" if is_chosen else "replace")
        files, other_ids = split_files(chart, selection.taken)
        doubtful_ids = {part_id for left_id in selection.doubtful for part_id in chart.with_content(left_id)}
        doubtful_files, other_doubtful_ids = split_files(chart, doubtful_ids)
        suspected_ids = set() if is_replacement else suspected_parts(family, set(erased_ids), erasure)
        batches_by_basis = {
            follow_ups.CERTAIN: (*files, *batches_of(chart, other_ids)),
            follow_ups.CONDITIONAL: (*doubtful_files, *batches_of(chart, other_doubtful_ids)),
            follow_ups.SUSPECTED: batches_of(chart, suspected_ids - selection.taken - doubtful_ids),
        }
        return [(basis, batch) for basis, batches in batches_by_basis.items() for batch in batches if batch]

    def _is_chosen(self, erasure_id: bytes, erasure: Erasure, chart: ChartLinks) -> bool:
        """Return whether a user has certainly chosen an erasure, so that it takes all parts.

        Moves and retractions also erase a record as `recorded-in-error`, and whatever replaces it may need its file.
        An earlier release's id does not say which it is, but only an author retracts, and a move leaves a copy.
        Another institution's copy has an id of its own, so any record that it has just written may be one.
        """
        if (
            erasure.basis != "recorded-in-error"
            or erasure.records is None
            or follow_ups.has_coverage(erasure_id, "known-parts")
        ):
            return True
        copy_ids = (made_of(self._wallet, record_id)[0] for record_id in erasure.records)
        return not (
            erasure.requested_by == self._wallet.identity
            or follow_ups.has_coverage(erasure_id, "all-parts")
            or any(RECORDS.get(self._chain.state, copy_id) for copy_id in copy_ids)
            or any(
                line.author not in (self._wallet.identity, erasure.patient)
                and 0 <= erasure.requested_ms - line.anchored_ms <= MOVE_MS_MAX
                for line in chart.lines.values()
            )
        )

    def _living(self, record_ids: Sequence[bytes]) -> list[bytes]:
        return [record_id for record_id in record_ids if follow_ups.is_living(self._chain.state, record_id)]

    def _load(self, erasure_id: bytes) -> _Work | None:
        row = self._rows.get(erasure_id)
        return None if row is None else msgspec.msgpack.decode(row, type=_Work)

    def _save(self, erasure_id: bytes, work: _Work) -> None:
        self._rows.put(erasure_id, msgspec.msgpack.encode(work))

    def _forget(self, erasure_id: bytes) -> None:
        with self._lock:
            self._rows.put(erasure_id, None)
            self._turns.pop(erasure_id, None)
