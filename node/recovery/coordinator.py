"""Exchange approvals, certificates and confirmations of recoveries with peers.

`consensus.recovery` defines the signatures, and ADR 100 the protocol. A validator approves a base block only at its
operator's request. It then approves later generations for the same block by itself, so that operators who act at the
same time converge on one plan. Every approval is durable before it is sent.

The node's generation is fixed while it runs, so `run` returns when the node must restart.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from typing import Final

import structlog
from msgspec.structs import replace

from consilium.consensus.generations import GENERATION_MAX, RecoveryPlan, certified_in, lineage
from consilium.consensus.recovery import (
    NOTICE_BYTES_MAX,
    RECOVERY_BYTES_MAX,
    Notice,
    Recovery,
    SignedPlan,
    approve,
    confirm,
    merge,
    verify_approval,
    verify_recovery,
)
from consilium.consensus.replica import Replica
from consilium.ledger import codec
from consilium.ledger.crypto import SigningKey, Tag
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.node.consensus.executor import Executor
from consilium.node.consensus.ports import MeshSender
from consilium.node.consensus.restart import Restart
from consilium.node.peers.messages import Kind
from consilium.node.recovery.startup import follows
from consilium.node.recovery.state import RECOVERIES_MAX, Consent, RecoveryState, RecoveryStore
from consilium.p2p.frame import Lane
from consilium.runtime.periodic import until_next_round_s

KINDS: Final = (Kind.RECOVERY_NOTICE, Kind.RECOVERY)
CAPABILITY: Final = "recovery"
"""A node advertises this if it understands KINDS."""
NOTICE_EVERY_S: Final = 1.0
CERTIFICATES_EVERY_S: Final = 0.5
"""The minimum interval between sending the certificates to one peer."""
AHEAD_S_MAX: Final = 3_600
"""How far another validator's generation number may be ahead of this node's clock for this node to follow it.

The limit prevents any validator from exhausting the generation numbers.
"""

_DIGEST_TAG: Final = Tag("consilium/recovery-digest/1")

_log = structlog.get_logger("consilium.recovery")


class RecoveryCoordinator:
    """Runs this node's part of a recovery. Use it from one event loop.

    `state` is the content of `store` at startup. `capabilities_of` returns a peer's advertised capabilities.
    """

    def __init__(
        self,
        *,
        key: SigningKey,
        validates: bool,
        state: RecoveryState,
        store: RecoveryStore,
        executor: Executor,
        replica: Replica,
        restart: Restart,
        sender: MeshSender,
        capabilities_of: Callable[[bytes], str],
        clock_ms: Callable[[], int],
    ) -> None:
        self._key = key
        self._validates = validates
        self._store = store
        self._executor = executor
        self._replica = replica
        self._restart = restart
        self._sender = sender
        self._capabilities_of = capabilities_of
        self._clock_ms = clock_ms
        self._state_lock = asyncio.Lock()
        self._wake = asyncio.Event()
        self._restart_due = False
        self._sent_at: dict[bytes, float] = {}
        self._notices: dict[bytes, Notice] = {}
        self.state = state
        """The durable state."""
        if state.pending is not None:
            replica.suspend()

    # Queries

    @property
    def notices(self) -> dict[bytes, Notice]:
        """The latest notice of each connected validator, including this one."""
        validators, connected = self._executor.context.validators, self._sender.connected()
        peer_notices = {
            key: notice for key, notice in self._notices.items() if key in connected and key in validators
        }
        return {**peer_notices, self._key.public: self._notice()} if self._is_validator else peer_notices

    @property
    def unconfirmed(self) -> list[Recovery]:
        """The unconfirmed recoveries that prevent this node's custodian from releasing records."""
        validators = self._executor.context.validators
        return [
            recovery
            for recovery in self.state.recoveries
            if recovery.holds_releases(self._institution, validators)
        ]

    @property
    def confirmation_due(self) -> bool:
        """Whether a recovery may have lost blocks, and this validator's institution has not confirmed it."""
        return self._is_validator and any(
            recovery.may_have_lost_blocks and self._institution not in recovery.confirmed_by
            for recovery in self.state.recoveries
        )

    @property
    def voters(self) -> int:
        """The number of connected validators, including this one, that have not reported that they cannot vote."""
        connected, notices = {*self._sender.connected(), self._key.public}, self.notices
        non_voters = {
            key for key, notice in notices.items() if notice.pending is not None or not notice.remembers
        }
        return sum(
            key in connected and key not in non_voters for key in self._executor.context.validators.keys
        )

    @property
    def is_halted(self) -> bool:
        """Whether too few validators can vote to form a quorum, because some have lost their vote logs or approved a
        recovery.
        """
        context = self._executor.context
        is_affected = any(
            notice.pending is not None or not notice.remembers for notice in self.notices.values()
        )
        return is_affected and self.voters < context.validators.quorum

    @property
    def lacks_certificate(self) -> bool:
        """Whether the chain shows a recovery whose certificate this node has not received."""
        plans = self.state.plans
        return self._executor.context.generation > (plans[-1].generation if plans else 0)

    @property
    def _institution(self) -> bytes | None:
        """The institution that runs this node, if the node is a validator."""
        validators = self._executor.context.validators
        index = validators.index(self._key.public)
        return None if index is None else validators.validators[index].institution

    @property
    def _is_validator(self) -> bool:
        return self._validates and self._key.public in self._executor.context.validators

    # The operator's requests

    async def approve(self, block_hash: bytes, *, distrust_vote_log: bool = False) -> None:
        """Stop voting, and approve a recovery from the tip.

        Raises:
            Refused: `recovery.refused` if the node is not a validator, or if `block_hash` is no longer its tip.
        """
        async with self._state_lock:
            context, own_approval = self._executor.context, self.state.consent
            if not self._is_validator:
                raise Refused("recovery.refused", "this node is not a validator")
            if self._restart_due or not context.admits(context.height, context.generation):
                raise Refused("recovery.refused", "this node is still applying an earlier recovery")
            if context.parent.hash != block_hash:
                raise Refused("recovery.refused", f"this node has reached block {context.parent.height}")
            is_distrusted = distrust_vote_log or (
                own_approval is not None and own_approval.pending and not own_approval.witness
            )
            last_generation = max(
                context.generation, 0 if own_approval is None else own_approval.plan.generation
            )
            plan = self._plan(max(self._clock_ms() // 1000, last_generation + 1))
            self._replica.suspend()
            await self._save_approval(plan, witness=not is_distrusted and self._is_witness(plan))
        await self._advance()

    async def confirm(self) -> None:
        """Confirm, for every recovery that may have lost blocks, that the lost restrictions were entered again.

        Raises:
            Refused: `recovery.refused` if the node is not a validator.
        """
        async with self._state_lock:
            if not self._is_validator:
                raise Refused("recovery.refused", "this node is not a validator")
            for recovery in self.state.recoveries:
                if recovery.may_have_lost_blocks:
                    await self._add_confirmation(recovery)

    # The background task

    async def run(self) -> None:
        """Send notices, and return when the node must restart in another generation or resume voting."""
        while not self._restart_due:
            self._wake.clear()
            await self._advance()
            self._announce()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(until_next_round_s(NOTICE_EVERY_S)):
                    await self._wake.wait()

    def _announce(self) -> None:
        body, connected = codec.encode(self._notice()), self._sender.connected()
        self._notices = {key: notice for key, notice in self._notices.items() if key in connected}
        self._sent_at = {key: sent_s for key, sent_s in self._sent_at.items() if key in connected}
        for peer in sorted(connected):
            if CAPABILITY in self._capabilities_of(peer).split():
                self._sender.send(peer, Kind.RECOVERY_NOTICE, body, Lane.VOTES)

    def _notice(self) -> Notice:
        pending_approval, signed_plan = self.state.pending, None
        if pending_approval is not None:
            signed_plan = SignedPlan(
                pending_approval.plan,
                approve(self._key, pending_approval.plan, witness=pending_approval.witness),
            )
        return Notice(not self._is_validator or self._restart.remembers, signed_plan, self._digest())

    def _digest(self) -> bytes:
        parts = [
            part
            for recovery in self.state.recoveries
            for part in (
                recovery.plan.hash,
                *(approval.validator for approval in recovery.approvals),
                *recovery.confirmed_by,
            )
        ]
        return _DIGEST_TAG.digest(b"".join(parts))

    async def _advance(self) -> None:
        """Advance the recovery: drop an obsolete approval or follow a peer's later plan, and certify a plan that a
        quorum has approved.
        """
        async with self._state_lock:
            if self._restart_due:
                return
            await self._renew_confirmations()
            own_approval = self.state.consent
            if own_approval is None:
                return
            if self._has_outlived(own_approval):
                await self._save(replace(self.state, consent=None))
                self._restart_due = own_approval.pending
            elif (later_plan := self._later_plan(own_approval)) is not None:
                self._replica.suspend()
                await self._save_approval(later_plan, witness=own_approval.witness)
            await self._certify()

    def _has_outlived(self, own_approval: Consent) -> bool:
        """Return whether the chain has moved on, so that the approval no longer has any effect.

        If a quorum has voted two heights above the base since the plan was made, no quorum can approve the plan.
        """
        tip, plan = self._executor.context.parent, own_approval.plan
        if not own_approval.pending:
            return tip.height > plan.height
        is_later = tip.height >= plan.height + 2 and tip.time_ms > own_approval.plan.generation * 1000
        return is_later and not self.lacks_certificate

    def _later_plan(self, own_approval: Consent) -> RecoveryPlan | None:
        """Return the latest recovery plan that a peer has approved for the same base block, if this validator can still
        approve it too.
        """
        own_plan = own_approval.plan
        if self._executor.context.parent.hash != own_plan.block_hash:
            return None
        if not own_approval.pending and not (
            self._restart.remembers and self._replica.sealed_height == own_plan.height
        ):
            return None  # The recovery is complete, and the next block may already be decided.
        generation_max = max(
            self._clock_ms() // 1000 + AHEAD_S_MAX, self._executor.context.generation + AHEAD_S_MAX
        )
        generations = [
            signed_plan.plan.generation
            for notice in self.notices.values()
            if (signed_plan := notice.pending) is not None
            and replace(signed_plan.plan, generation=own_plan.generation) == own_plan
            and own_plan.generation < signed_plan.plan.generation <= generation_max
        ]
        return replace(own_plan, generation=max(generations)) if generations else None

    async def _certify(self) -> None:
        """Adopt the pending plan if a quorum has approved it."""
        pending_approval, validators = self.state.pending, self._executor.context.validators
        if pending_approval is None or pending_approval.plan.validators_hash != validators.hash:
            return
        signed_plans = [notice.pending for notice in self.notices.values() if notice.pending is not None]
        approvals = [
            signed_plan.approval for signed_plan in signed_plans if signed_plan.plan == pending_approval.plan
        ]
        if len(approvals) >= validators.quorum:
            await self._adopt(Recovery(pending_approval.plan, list(validators.validators), approvals, []))

    def _plan(self, generation: int) -> RecoveryPlan:
        context = self._executor.context
        tip = context.parent
        if generation > GENERATION_MAX:
            raise Refused("recovery.refused", "this node's clock is more than two centuries ahead")
        return RecoveryPlan(
            chain_id=context.chain_id,
            generation=generation,
            height=tip.height,
            block_hash=tip.hash,
            time_ms=tip.time_ms,
            base_generation=certified_in(self._executor.store.certificate(tip.height)),
            validators_hash=context.validators.hash,
        )

    def _is_witness(self, plan: RecoveryPlan) -> bool:
        """Return whether this suspended validator is certain that it sent no commit vote above the plan's base.

        A vote log that an unconfirmed recovery started says nothing about the votes that were lost before it.
        """
        return (
            self._executor.context.parent.hash == plan.block_hash
            and self._replica.sealed_height == plan.height
            and self._restart.remembers
            and not self.unconfirmed
            and not self.lacks_certificate
        )

    async def _save_approval(self, plan: RecoveryPlan, *, witness: bool) -> None:
        await self._save(replace(self.state, consent=Consent(plan, witness, True)))
        _log.warning("recovery.approved", generation=plan.generation, height=plan.height, witness=witness)

    async def _save(self, state: RecoveryState) -> None:
        await asyncio.to_thread(self._store.save, state)
        self.state = state
        self._wake.set()

    # Certificates

    async def _adopt(self, recovery: Recovery) -> None:
        """Store a trusted certificate, or the signatures that it adds to a known one."""
        state, plan, context = self.state, recovery.plan, self._executor.context
        recoveries_by_generation = {
            known_recovery.plan.generation: known_recovery for known_recovery in state.recoveries
        }
        stored_recovery = recoveries_by_generation.get(plan.generation)
        if stored_recovery is not None and stored_recovery.plan != plan:
            return
        merged_recovery = merge(stored_recovery, recovery, context.validators)
        is_new = plan.generation > context.generation
        if is_new:
            self._replica.suspend()
            merged_recovery = self._with_own_testimony(merged_recovery)
        recoveries_by_generation[plan.generation] = merged_recovery
        plans = lineage(known_recovery.plan for known_recovery in recoveries_by_generation.values())[
            -RECOVERIES_MAX:
        ]
        if not is_new and not follows(self._executor.store, plans):
            return  # The chain itself shows that a later recovery replaced this one.
        recoveries = [recoveries_by_generation[lineage_plan.generation] for lineage_plan in plans]
        if recoveries != state.recoveries:
            await self._save(replace(state, recoveries=recoveries))
            if stored_recovery is None and plan in plans:
                # An older recovery that the chain has already passed only affects whether releases are blocked.
                store = self._executor.store
                is_ahead = plan.generation > certified_in(store.certificate(store.tip.height))
                self._restart_due = is_ahead or plan == plans[-1]
                _log.warning("recovery.certified", generation=plan.generation, height=plan.height)

    def _with_own_testimony(self, recovery: Recovery) -> Recovery:
        """Add this validator's witness signature to a recovery certificate, if it can attest that it sent no commit
        vote above the base block.

        Such signatures can show that no block was lost.
        """
        plan, own_approval = recovery.plan, self.state.consent
        is_distrusted = own_approval is not None and not own_approval.witness
        if is_distrusted or not self._is_validator or not self._is_witness(plan):
            return recovery
        own_witness_certificate = replace(recovery, approvals=[approve(self._key, plan, witness=True)])
        return merge(recovery, own_witness_certificate, self._executor.context.validators)

    def _trusts(self, recovery: Recovery) -> bool:
        """Return whether a verified certificate's signers have authority over this node.

        Only the current validators can start a new generation, so retired keys cannot stop a node. Earlier validators
        can describe a generation that the chain already proves.
        """
        context, plan, plans = self._executor.context, recovery.plan, self.state.plans
        if plan in plans or recovery.is_approved_by(context.validators):
            return True
        if plan.generation not in (context.generation, *(known_plan.base_generation for known_plan in plans)):
            return False
        try:
            self._executor.store.validators(plan.validators_hash)
        except InvariantBroken:
            return False
        return True

    async def _add_confirmation(self, recovery: Recovery) -> None:
        if (institution := self._institution) is not None:
            await self._adopt(
                replace(recovery, confirmations=[confirm(self._key, institution, recovery.plan)])
            )

    async def _renew_confirmations(self) -> None:
        """Sign this institution's confirmations again after a key rotation, so that new nodes can verify them."""
        if not self._is_validator:
            return
        for recovery in self.state.recoveries:
            own_confirmations = [
                confirmation
                for confirmation in recovery.confirmations
                if confirmation.validator.institution == self._institution
            ]
            signers = (*recovery.validators, *self._executor.context.validators.validators)
            if any(confirmation.validator not in signers for confirmation in own_confirmations):
                await self._add_confirmation(recovery)

    # Messages

    async def handle(self, peer: bytes, kind: int, body: bytes) -> None:
        """Handle a message of one of KINDS. Raises PeerFault or Refused if the peer is at fault."""
        if kind == Kind.RECOVERY_NOTICE:
            await self._handle_notice(peer, codec.decode(body, Notice, NOTICE_BYTES_MAX))
            return
        recovery = codec.decode(body, Recovery, RECOVERY_BYTES_MAX)
        if recovery in self.state.recoveries or not self._trusts(recovery):
            return
        await asyncio.to_thread(verify_recovery, recovery, self._executor.context.chain_id)
        async with self._state_lock:
            if not self._restart_due:
                await self._adopt(recovery)

    async def _handle_notice(self, peer: bytes, notice: Notice) -> None:
        now_s = asyncio.get_running_loop().time()
        if notice.digest != self._digest() and now_s >= self._sent_at.get(peer, 0.0) + CERTIFICATES_EVERY_S:
            self._sent_at[peer] = now_s
            for recovery in reversed(self.state.recoveries):
                self._sender.send(peer, Kind.RECOVERY, codec.encode(recovery), Lane.VOTES)
        if peer not in self._executor.context.validators or notice == self._notices.get(peer):
            return
        signed_plan = notice.pending
        if signed_plan is not None:
            verify_approval(signed_plan.plan, replace(signed_plan.approval, validator=peer))
            notice = replace(
                notice, pending=replace(signed_plan, approval=replace(signed_plan.approval, validator=peer))
            )
        self._notices[peer] = notice
        await self._advance()
