"""The background task that works off a custodian's repair backlog, and answers the other custodians' requests."""

from __future__ import annotations

import asyncio
import random
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from itertools import islice
from typing import Final

import structlog

from consilium.client.wallet import Wallet
from consilium.contracts.custody import placement, resharing
from consilium.contracts.network.replication import Placement
from consilium.contracts.records import records, sharings
from consilium.contracts.registry import operation
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.validators import ValidatorSet
from consilium.node.consensus.ports import OperationSubmitter
from consilium.node.custody.custodian import ShareCache
from consilium.node.custody.ledger_reader import LedgerReader
from consilium.node.custody.resharing.backlog import Backlog, Task
from consilium.node.custody.resharing.coordinator import Coordinator, Failure, batch_size
from consilium.node.custody.resharing.exchange import PeerExchange
from consilium.node.custody.resharing.handover import Handover
from consilium.node.custody.resharing.holder import LedgerView, Place, ShareHolder
from consilium.node.custody.resharing.messages import (
    CONSENTS_MAX,
    HEADER_KEYS_MAX,
    DealRequest,
    HandoverReply,
    HandoverRequest,
    Plan,
    Request,
    StageRequest,
    Step,
)
from consilium.node.custody.resharing.report import RepairReport, report
from consilium.node.custody.resharing.survey import DELIVERY_S, Survey
from consilium.node.peers.port import Peers
from consilium.runtime.clock import monotonic_s
from consilium.runtime.jobs import Periodic
from consilium.runtime.periodic import Pause
from consilium.runtime.threads import in_vault_thread
from consilium.storage.chain import ChainStore
from consilium.storage.shares import ShareVault
from consilium.storage.vault.port import EnvelopeStore

PAUSE_S: Final = 0.5
IDLE_PAUSE_S: Final = 5.0
"""The interval between rounds while nothing waits for repair and no block arrives."""
SURVEY_S: Final = 0.25
"""The time that one round spends searching the ledger for needed repairs. An equal pause follows, to leave CPU time for
consensus.
"""
EPOCHS_PER_ROUND_MAX: Final = 1_024
BATCHES_AT_ONCE: Final = 2
SUSPECTS_MAX: Final = 1_000
VALIDITY_MS: Final = 120_000
"""How long a re-sharing may take from its plan to its commit."""
MEMBER_TIMEOUT_S: Final = 300.0
"""How long a re-sharing waits for an unresponsive member before it chooses the next member as custodian instead."""
STUCK_S: Final = 2 * MEMBER_TIMEOUT_S
"""How long an item may occupy a full backlog."""

_log = structlog.get_logger("consilium.repair")
_Batches = list[tuple[Plan, dict[Step, records.Epoch]]]


@dataclass(frozen=True, slots=True)
class RepairPolicy:
    """Whether this node starts repairs, and how long it leaves a new epoch alone. It always answers other nodes."""

    is_enabled: bool = True
    delay_ms: int = 10_000


class Repair:
    """Keeps this custodian's shares, header keys and conditions consistent with the ledger.

    `is_current` says whether the node has caught up since its start, and `confirm` raises Refused unless it has
    every decided block. `vault` must hide erased data. `is_lost` says whether no node has a record's envelope.
    """

    def __init__(
        self,
        *,
        wallet: Wallet,
        chain: ChainStore,
        shares: ShareVault,
        vault: EnvelopeStore,
        peers: Peers,
        validators: Callable[[], ValidatorSet],
        submitter: OperationSubmitter,
        is_current: Callable[[], bool],
        confirm: Callable[[], Awaitable[None]],
        cache: ShareCache,
        is_lost: Callable[[bytes], bool],
        policy: RepairPolicy,
    ) -> None:
        self._chain = chain
        self._is_lost = is_lost
        self._submitter = submitter
        self._is_current = is_current
        self._confirm = confirm
        self._policy = policy
        self._backlog = Backlog()
        self._suspects: deque[Place] = deque(maxlen=SUSPECTS_MAX)
        self.holder = ShareHolder(
            wallet=wallet,
            chain_id=chain.chain_id,
            ledger=LedgerReader(chain),
            shares=shares,
            validators=validators,
            may_pass_over=self._has_waited,
            forget=cache.forget,
            deposited=cache.deposited,
        )
        self._handover = Handover(
            wallet=wallet, chain_id=chain.chain_id, state=lambda: chain.state, shares=shares, vault=vault
        )
        self._survey = Survey(chain, self.holder, self._handover, self._backlog, policy.delay_ms)
        self.exchange = PeerExchange(wallet.identity, peers, validators, self._answer)
        self._coordinator = Coordinator(chain.chain_id, LedgerReader(chain), self.exchange, submitter)
        self.report = RepairReport()
        """The state of the backlog after the last round."""

    def job(self) -> Periodic:
        """Declare the job that repairs key shares."""
        idle_until_s = 0.0

        async def work() -> Pause | None:
            nonlocal idle_until_s
            started_s = monotonic_s()
            if not self._is_current() or (started_s < idle_until_s and self._is_idle()):
                return None
            idle_until_s = 0.0  # A round that fails is repeated.
            has_more = await self.round()
            idle_until_s = started_s + IDLE_PAUSE_S
            return Pause(SURVEY_S) if has_more else None

        return Periodic("share repair", PAUSE_S, work, wait_first=False)

    async def round(self) -> bool:
        """Survey the ledger and make the repairs that are due. Return whether more work is waiting."""
        has_more = await in_vault_thread(self._advance_survey)
        if not self._survey.is_in_force:
            return has_more
        if not self._policy.is_enabled:
            # The note also freezes the removed member's protected accounts, so no policy may withhold it.
            await self._note_removals()
            return has_more
        batches, handover_request = await in_vault_thread(self._plan_due_work, self.exchange.reachable())
        if not (batches or handover_request.records or handover_request.consents or self._backlog.removals):
            return has_more
        try:
            await self._confirm()
        except Refused:
            return False
        await self._note_removals()
        semaphore = asyncio.Semaphore(BATCHES_AT_ONCE)
        await asyncio.gather(*(self._reshare(plan, epochs, semaphore) for plan, epochs in batches))
        await self._fetch(handover_request)
        return True

    def holds_share(self, epoch_id: Place) -> bool:
        """Return whether this custodian has an epoch's current share. If not, the next round examines the epoch.

        This blocks on disk I/O, and any thread may call it.
        """
        is_held = self.holder.holds_current(epoch_id)
        if not is_held:
            self.suspect(*epoch_id)
        return is_held

    def suspect(self, compartment: bytes, epoch: int) -> None:
        """Have the next round examine an epoch whose share may need repair. Any thread may call this."""
        self._suspects.append((compartment, epoch))

    async def _answer(self, sender: bytes, request: Request) -> codec.Wire:
        if not self._is_current() or not self._survey.is_in_force:
            raise Refused("vault.behind")
        await self._confirm()
        if isinstance(request, DealRequest):
            return await asyncio.to_thread(self.holder.deal, sender, request, self.exchange.reachable())
        if isinstance(request, StageRequest):
            return await asyncio.to_thread(self.holder.stage, sender, request)
        return await in_vault_thread(self._handover.serve, sender, request)

    def _is_idle(self) -> bool:
        """Return whether the last round left no work, and no block or suspect share has appeared since."""
        has_work = self.report.pending or self.report.unused or self._suspects or self._survey.is_scanning
        return not has_work and self.report.height == self._chain.tip.height

    def _has_waited(self, epoch_id: Place) -> bool:
        task = self._backlog.epochs.get(epoch_id)
        return task is not None and monotonic_s() >= task.since_s + MEMBER_TIMEOUT_S

    # --- in a thread --------------------------------------------------------------------------------------------------

    def _advance_survey(self) -> bool:
        """Advance the survey, apply the certified re-sharings, and update the report."""
        backlog, deadline_s = self._backlog, monotonic_s() + SURVEY_S
        if backlog.is_full:
            backlog.make_room(monotonic_s() - STUCK_S)
        while (has_more := self._survey.step()) and monotonic_s() < deadline_s:
            pass
        unsettled_count = self.holder.settle()
        self.holder.retire(list(backlog.retired))
        retired_epochs, backlog.retired = backlog.retired, set()
        view = self.holder.view()
        self._drop_finished(view)
        suspect_epochs = {self._suspects.popleft() for _ in range(len(self._suspects))}
        for task in filter(None, map(backlog.epochs.get, suspect_epochs)):
            if task.is_unused:  # A wallet has delivered shares, which ends the long pause.
                task.failure, task.due_s = None, monotonic_s() + DELIVERY_S
        for epoch_id in retired_epochs | suspect_epochs:
            self._survey.examine_epoch(epoch_id, view)
        self.report = report(backlog, self._survey, unsettled_count, is_enabled=self._policy.is_enabled)
        return has_more

    def _drop_finished(self, view: LedgerView) -> None:
        """Re-examine a part of the backlog, because clients also deliver key shares, and patients erase records."""
        backlog = self._backlog
        for epoch_id in _rotated(backlog.epochs):
            self._survey.examine_epoch(epoch_id, view)
        for record_id in _rotated(backlog.header_keys):
            if not self._handover.lacks_header_key(view.state, record_id):
                del backlog.header_keys[record_id]
            else:
                # No header key can be verified without the envelope, whose loss the node reports separately.
                backlog.header_keys[record_id].has_records = not self._is_lost(record_id)
        for consent_id in _rotated(backlog.conditions):
            if not self._handover.lacks_conditions(view.state, consent_id, view.time_ms):
                del backlog.conditions[consent_id]
        for validator_key in list(backlog.removals):
            if not resharing.is_unnoted_removal(view.state, validator_key, view.network):
                backlog.removals.remove(validator_key)
                self._survey.rescan()

    def _plan_due_work(self, reachable: frozenset[bytes]) -> tuple[_Batches, HandoverRequest]:
        view, backlog = self.holder.view(), self._backlog
        groups: dict[tuple[Placement, bytes | None, tuple[bytes, ...]], list[tuple[Step, records.Epoch]]] = {}
        for epoch_id in _due_keys(backlog.epochs, EPOCHS_PER_ROUND_MAX):
            epoch = self._survey.examine_epoch(epoch_id, view)
            if epoch is not None and self.holder.institution not in epoch.custodians:
                backlog.epochs[epoch_id].postpone(monotonic_s(), None)  # A future custodian only waits.
            elif epoch is not None:
                skipped_member = self._passed_over(epoch_id, epoch, reachable)
                target_placement = placement.target(
                    epoch, view.network, [skipped_member] if skipped_member else []
                )
                if wait_s := self._repeat_wait_s(epoch_id, epoch, target_placement, view):
                    # The newest block may be old, so the real wait can be shorter.
                    backlog.epochs[epoch_id].due_s = monotonic_s() + min(wait_s, IDLE_PAUSE_S)
                    continue
                step = Step(*epoch_id, sharings.generation(view.state, *epoch_id) + 1)
                groups.setdefault((target_placement, skipped_member, tuple(epoch.custodians)), []).append(
                    (step, epoch)
                )
        batches: _Batches = []
        for (target_placement, skipped_member, _), step_epochs in groups.items():
            terms = resharing.Terms(
                list(target_placement.custodians), skipped_member, view.time_ms + VALIDITY_MS
            )
            epochs_per_batch = batch_size(target_placement.threshold)
            epoch_batches = [
                dict(step_epochs[start : start + epochs_per_batch])
                for start in range(0, len(step_epochs), epochs_per_batch)
            ]
            batches += [
                (Plan(terms, target_placement.threshold), epoch_batch) for epoch_batch in epoch_batches
            ]
        ready_record_ids = []
        for record_id in _due_keys(backlog.header_keys, HEADER_KEYS_MAX):
            if self._handover.has_envelope(view.state, record_id):
                ready_record_ids.append(record_id)
            else:
                backlog.header_keys[record_id].postpone(monotonic_s(), None)
        return batches, HandoverRequest(ready_record_ids, _due_keys(backlog.conditions, CONSENTS_MAX))

    def _repeat_wait_s(
        self, epoch_id: Place, epoch: records.Epoch, target: Placement, view: LedgerView
    ) -> float:
        """Return how long the ledger will refuse this node's next re-sharing of an epoch.

        Each refused attempt would leave a staged share with the other custodians, who accept only a few of those.
        """
        last_sharing = sharings.history(view.state, *epoch_id)
        earliest_ms = resharing.earliest_ms(last_sharing, epoch, self.holder.institution, target.custodians)
        return max(0, earliest_ms - view.time_ms) / 1000

    def _passed_over(
        self, epoch_id: Place, epoch: records.Epoch, reachable: frozenset[bytes]
    ) -> bytes | None:
        """Return the member to skip as custodian because it blocked the last re-sharing attempt, or None if the epoch
        has not waited long enough.

        A current custodian is skipped only if it is disconnected, because the other custodians would decline otherwise.
        """
        failure = self._backlog.epochs[epoch_id].failure
        if failure is None or not self._has_waited(epoch_id):
            return None
        return next(
            (
                blocker
                for blocker in failure.blockers
                if blocker not in epoch.custodians or blocker not in reachable
            ),
            None,
        )

    def _accept(self, request: HandoverRequest, reply: HandoverReply) -> HandoverRequest:
        """Store a reply, and return what is still missing."""
        self._handover.accept(request, reply)
        view = self.holder.view()
        return HandoverRequest(
            [
                record_id
                for record_id in request.records
                if self._handover.lacks_header_key(view.state, record_id)
            ],
            [
                consent_id
                for consent_id in request.consents
                if self._handover.lacks_conditions(view.state, consent_id, view.time_ms)
            ],
        )

    # --- with other nodes ---------------------------------------------------------------------------------------------

    async def _note_removals(self) -> None:
        for key in sorted(self._backlog.removals):
            await self._submitter.submit(operation("custody.note_removal", resharing.NoteRemoval(key)))

    async def _reshare(
        self, plan: Plan, epochs: dict[Step, records.Epoch], semaphore: asyncio.Semaphore
    ) -> None:
        async with semaphore:
            failures = await self._coordinator.reshare(plan, epochs)
        for step in epochs:
            if (task := self._backlog.epochs.get((step.compartment, step.epoch))) is not None:
                task.postpone(monotonic_s(), failures.get(step))  # The ledger's event ends the task.
        if len(failures) < len(epochs):
            _log.info("custody.reshared", epochs=len(epochs) - len(failures))

    async def _fetch(self, request: HandoverRequest) -> None:
        remaining_request = request
        for institution in sorted(self.exchange.reachable() - {self.holder.institution}):
            if not (remaining_request.records or remaining_request.consents):
                break
            if (reply := await self.exchange.ask(institution, remaining_request, HandoverReply)) is not None:
                remaining_request = await in_vault_thread(self._accept, remaining_request, reply)
        _update_tasks(
            self._backlog.header_keys, request.records, {*remaining_request.records}, "a header key"
        )
        _update_tasks(
            self._backlog.conditions,
            request.consents,
            {*remaining_request.consents},
            "a consent's conditions",
        )


def _due_keys[K](tasks: Mapping[K, Task], count: int) -> list[K]:
    """Return the keys of a random sample of the due repairs, so that custodians with the same backlog rarely duplicate
    work.
    """
    now_s = monotonic_s()
    due_keys = [key for key, task in tasks.items() if task.due_s <= now_s]
    return random.sample(due_keys, min(count, len(due_keys)))


def _rotated[K](tasks: dict[K, Task], count: int = 128) -> list[K]:
    """Move the first `count` repairs to the end of the backlog, and return their keys."""
    first_keys = list(islice(tasks, count))
    for key in first_keys:
        tasks[key] = tasks.pop(key)
    return first_keys


def _update_tasks(
    tasks: dict[bytes, Task], requested_keys: list[bytes], missing_keys: set[bytes], description: str
) -> None:
    for key in requested_keys:
        if key in missing_keys:
            tasks[key].postpone(monotonic_s(), Failure(f"no connected member has {description}"))
        else:
            del tasks[key]
