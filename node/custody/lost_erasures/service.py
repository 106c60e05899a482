"""Enforce the erasures that this node has a receipt for and the chain lacks, and restore them on the ledger.

The node's services read `chain`, so they treat such an erasure like any other: they serve, repair and store none of its
data. This service also makes the eraser destroy that data again, and refuses new writes into an erased account.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, cast

import structlog

from consilium.config.backup_status import RESTORED_FILE
from consilium.contracts.custody import erasure_restoration as restoration
from consilium.contracts.erasure.erasure_types import Erased
from consilium.contracts.network.rules import shared_version
from consilium.contracts.records import records
from consilium.contracts.records.tombstones import LATER_RECORDS
from consilium.contracts.registry import Rulebook, operation
from consilium.database.lazy import LazyDatabase
from consilium.ledger import light_client
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.ledger.execution import OK, OperationContext
from consilium.ledger.state import Overlay
from consilium.ledger.transaction import Transaction, Verified
from consilium.ledger.validators import ValidatorSet
from consilium.node.consensus.ports import InstitutionSubmitter
from consilium.node.custody.ledger_reader import LedgerReader
from consilium.node.custody.lost_erasures.receipts import Receipt, ReceiptStore
from consilium.node.custody.lost_erasures.requests import WaitingRequests
from consilium.node.custody.lost_erasures.view import ChainWithErasures
from consilium.runtime import files
from consilium.runtime.clock import monotonic_s
from consilium.runtime.jobs import Periodic, despite_failures, is_transient
from consilium.runtime.retry import Retry
from consilium.runtime.threads import in_vault_thread
from consilium.storage.chain import ChainStore
from consilium.storage.vault.anchors import AnchorIndex

ROUND_S: Final = 1.0
RESUBMIT_S: Final = 600.0
"""The pause after the ledger has refused a receipt."""
DELETE_EVERY_S: Final = 3_600.0
NAMED_MAX: Final = 5

_log = structlog.get_logger("consilium.eraser")


class LostErasures:
    """Keeps the erasure receipts, and acts on those that the chain lacks.

    `has_recovered` says whether the node knows of a quorum recovery.
    """

    def __init__(
        self,
        *,
        data_dir: Path,
        chain: ChainStore,
        index: AnchorIndex,
        database: LazyDatabase | None,
        rulebook: Rulebook,
        validators: Callable[[], ValidatorSet],
        submitter: InstitutionSubmitter | None,
        has_recovered: bool,
    ) -> None:
        self._chain = chain
        self._ledger = LedgerReader(chain, index)
        self._rulebook = rulebook
        self._validators = validators
        self._submitter = submitter
        self._receipts = ReceiptStore(data_dir, chain, database)
        self.requests = WaitingRequests(data_dir, chain, database)
        self.is_restored = files.exists(data_dir / RESTORED_FILE)
        self._needs_database = self.is_restored or has_recovered
        self._has_read_folder = False
        self._views = (ChainWithErasures(chain), ChainWithErasures(chain, hides_keys=True))
        self.chain = cast(ChainStore, self._views[0])
        """The chain as the node's services must see it."""
        self.chain_for_repair = cast(ChainStore, self._views[1])
        """The same chain for the repair of key shares, which must not bring back an erased category's key."""
        self.is_loaded = asyncio.Event()
        """Set once `chain` includes every stored receipt. The node must serve no record before that."""
        self._lost: dict[str, Receipt] = {}
        self._enforced_names: set[str] = set()
        self._destroyed_names: set[str] = set()
        self._kept_key_ids: set[bytes] = set()
        self._closed_ids: list[bytes] = []
        """The ids of the erased patients and of their compartments."""
        self._refusals: dict[str, tuple[str, float]] = {}
        self._deletion_due_s = 0.0
        self._problem = ""
        self._database_error: Refused | None = None
        self._has_met_outage = False

    def note_erasure(self, erasure_id: bytes) -> None:
        """Arrange for a committed erasure's receipt to be kept. This blocks on disk I/O."""
        self._receipts.note_erasure(erasure_id)

    def save_receipts(self) -> frozenset[bytes]:
        """Store the receipts that are due, and return the ids of the erasures that still lack one. This blocks."""
        try:
            self._receipts.save_due()
            self._receipts.copy_to_database()
        except Refused as refusal:
            self._database_error = refusal
            self._log_problem(refusal)
        return self._receipts.due_ids()

    def warning(self) -> str:
        """Return which erasures the ledger lacks and what their restoration waits for, or an empty string."""
        lost = self._lost
        if not lost:
            return ""
        erasure_ids = ", ".join(receipt.erasure.id.hex() for receipt in list(lost.values())[:NAMED_MAX])
        refusal_codes = sorted({code for name, (code, _) in list(self._refusals.items()) if name in lost})
        if not lost.keys() <= self._enforced_names:
            reason = "this node does not know the signers of a receipt, and ignores that receipt"
        elif not self._can_restore():
            reason = (
                f"this node enforces them until the members vote for shared rules {restoration.VERSION_MIN}"
            )
        elif refusal_codes:
            reason = f"this node enforces them, but the ledger refuses a receipt ({', '.join(refusal_codes)})"
        else:
            reason = "this node enforces them until a member's node has restored them"
        return f"the ledger lacks {len(lost)} of the erasures that were carried out ({erasure_ids}): {reason}"

    def refuse_write(self, transaction: Verified[Transaction]) -> None:
        """Raise Refused `erasure.erased` if the ledger would refuse a transaction, had it kept a patient's erasure."""
        operations = transaction.value.operations
        if not any(closed_id in step.body for closed_id in self._closed_ids for step in operations):
            return
        if any(step.name.startswith("erasure.") for step in operations):
            return  # The patient may order the erasure again.
        tip = self._chain.tip
        contracts = self._rulebook.at(self._chain.state, tip.time_ms)
        context = OperationContext(
            Overlay(self.chain.state),
            tip.height + 1,
            tip.time_ms,
            self._chain.chain_id,
            transaction.value.sender,
            transaction.value.key,
            transaction.id,
            validators=self._validators(),
        )
        try:
            for index, step in enumerate(operations):
                context.operation = index
                contracts.run(step, context)
        except Refused as refusal:
            if refusal.code == "erasure.erased":
                raise

    def job(self, is_current: Callable[[], bool], destroy: Callable[[Erased], None]) -> Periodic:
        """Declare the job. `destroy` deletes an erasure's data, and blocks.

        The job needs no database, so an erasure that fails stays in `warning` instead of the store of failed items.
        """

        async def run_round() -> None:
            self._database_error, self._has_met_outage = None, False
            if self._needs_database or self._receipts.has_work or self._lost or self._is_deletion_due():
                await asyncio.to_thread(self._refresh)
            if not (self.is_restored and self._needs_database):
                self.is_loaded.set()
            if is_current() and self.is_loaded.is_set():
                await despite_failures(
                    [
                        *(partial(self._destroy_data, receipt, destroy) for receipt in self._enforced()),
                        *(partial(self._restore, receipt) for receipt in self._enforced()),
                        *(
                            partial(self._report_unused_key, erasure_id)
                            for erasure_id in sorted(self._kept_key_ids)
                        ),
                    ]
                )
            if self._database_error is not None:
                raise self._database_error

        return Periodic("lost erasures", ROUND_S, run_round, wait_first=False, backoff=Retry(first_s=ROUND_S))

    def _is_deletion_due(self) -> bool:
        return monotonic_s() >= self._deletion_due_s

    def _can_restore(self) -> bool:
        return shared_version(self._chain.state, self._chain.tip.time_ms) >= restoration.VERSION_MIN

    def _refresh(self) -> None:
        """Load and save receipts, and find out which of their erasures the chain lacks."""
        if not self._has_read_folder:
            self._receipts.load_folder()
        self.save_receipts()
        if self._needs_database:
            try:
                self._receipts.load_database()
                self._needs_database = False
            except Refused as refusal:
                self._database_error = refusal
                self._log_problem(refusal)
        if not self._has_read_folder and not self.is_restored:
            # The database may lack a receipt after a crash. The next round checks that, so that the start never waits.
            self._needs_database |= self._receipts.has_receipts
        self._has_read_folder = True
        state, lost = self._chain.state, {}
        for receipt in (*self._lost.values(), *self._receipts.take_new()):
            if not restoration.is_in_force(state, receipt.erasure):
                lost[receipt.name] = receipt
            elif receipt.erasure.entry.compartment is not None:
                self._kept_key_ids.add(receipt.erasure.id)
        self._enforced_names = {
            name
            for name, receipt in lost.items()
            if name in self._enforced_names or self._is_genuine(receipt)
        }
        # An erasure can replace an earlier one's tombstone, so the earlier one comes first.
        self._lost = dict(sorted(lost.items(), key=lambda item: item[1].erasure.entry.carried_out_ms or 0))
        erasures = [receipt.erasure for receipt in self._enforced()]
        for view in self._views:
            view.enforce(erasures)
        patients = [erasure.entry.patient for erasure in erasures if erasure.is_whole_patient]
        charts = filter(None, (records.PATIENTS.get(state, patient) for patient in patients))
        self._closed_ids = [
            *patients,
            *(compartment for chart in charts for compartment in chart.compartments),
        ]
        if self._is_deletion_due():
            self._receipts.delete_old(set(lost))
            self._deletion_due_s = monotonic_s() + DELETE_EVERY_S

    def _enforced(self) -> list[Receipt]:
        return [receipt for name, receipt in self._lost.items() if name in self._enforced_names]

    def _is_genuine(self, receipt: Receipt) -> bool:
        """Return whether the ledger's rule accepts a receipt's signers, or they were once this chain's validators."""
        chain, proof = self._chain, restoration.proof_in(receipt.body)
        with suppress(Refused):
            restoration.require_signed(receipt.body, chain.state, chain.chain_id, self._validators())
            return True
        with suppress(Refused, InvariantBroken):
            light_client.verify_header(proof, chain.chain_id, chain.validators(proof.first.validators_hash))
            return True
        return False

    async def _destroy_data(self, receipt: Receipt, destroy: Callable[[Erased], None]) -> None:
        if receipt.name not in self._destroyed_names:
            await in_vault_thread(
                lambda: destroy(restoration.write_effects(Overlay(self._chain.state), receipt.erasure, []))
            )
            self._destroyed_names.add(receipt.name)
            _log.warning("erasure.not_restored", erasure=receipt.erasure.id.hex())

    async def _restore(self, receipt: Receipt) -> None:
        is_waiting = monotonic_s() < self._refusals.get(receipt.name, ("", 0.0))[1]
        if self._submitter is None or is_waiting or not self._can_restore() or self._has_met_outage:
            return
        if restoration.is_in_force(self._chain.state, receipt.erasure):
            return
        try:
            code = await self._submitter.submit(operation("erasure.restore", receipt.body))
        except Refused as refusal:  # The receipt is too large for an operation.
            code = refusal.code
        self._raise_if_transient(code)
        if code == OK:
            _log.info("erasure.restored", erasure=receipt.erasure.id.hex())
        elif code != "erasure.erased":  # That code means that another node was faster.
            self._refusals[receipt.name] = (code, monotonic_s() + RESUBMIT_S)

    async def _report_unused_key(self, erasure_id: bytes) -> None:
        """Report a key that a restored erasure keeps for later records, if the key encrypts none."""
        if self._has_met_outage:
            return
        if self._submitter is not None and await asyncio.to_thread(self._keeps_unused_key, erasure_id):
            body = restoration.DestroyKey(erasure_id)
            self._raise_if_transient(await self._submitter.submit(operation("erasure.destroy_key", body)))
        self._kept_key_ids.remove(erasure_id)

    def _raise_if_transient(self, code: str) -> None:
        """End the round's submissions after an error that may pass, so that the erasures keep their order."""
        # The mempool learns the operations of new rules only with the first block under them.
        if code != OK and (is_transient(Refused(code)) or code == "transaction.unknown_operation"):
            self._has_met_outage = True
            raise Refused(code, "the node could not submit an operation for a lost erasure")

    def _keeps_unused_key(self, erasure_id: bytes) -> bool:
        state = self._chain.state
        erasure = restoration.executed_in(state, erasure_id)
        if erasure is None or erasure.tombstone is None or erasure.entry.compartment is None:
            return False
        tombstone = erasure.tombstone
        if LATER_RECORDS not in tombstone.spared:
            return False
        record_ids = self._ledger.records_in(erasure.entry.patient, erasure.entry.compartment)
        return not any(
            record is not None
            and record.epoch <= tombstone.epoch
            and record.anchored_ms > tombstone.until_ms
            and not records.is_erased(state, record)
            for record in (records.RECORDS.get(state, record_id) for record_id in record_ids)
        )

    def _log_problem(self, refusal: Refused) -> None:
        if str(refusal) != self._problem:
            _log.warning(refusal.code, reason=refusal.detail)
        self._problem = str(refusal)
