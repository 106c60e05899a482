"""A custodian's part in a re-sharing: deal the old share, stage the new one, and switch once the ledger commits it.

A staged share is stored durably beside the old one before the custodian confirms it. The old share is replaced only
when the new sharing is certified, and a staged share is dropped only when the ledger can no longer commit it. A
crash at any point therefore leaves a share of whichever sharing is in force.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Final, NamedTuple

from consilium.client.crypto import boxes
from consilium.client.crypto.sharing import PARCEL_BYTES_MAX, CompartmentKey, ShareParcel
from consilium.client.wallet import Wallet
from consilium.contracts.custody import placement, resharing
from consilium.contracts.people import identity
from consilium.contracts.records import records, sharings
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.state import Overlay, StateReader
from consilium.ledger.validators import ValidatorSet
from consilium.node.custody.custodian import Ledger
from consilium.node.custody.resharing import deals
from consilium.node.custody.resharing.messages import (
    Deal,
    DealReply,
    DealRequest,
    Plan,
    StageReply,
    StageRequest,
    Step,
)
from consilium.storage.shares import WALLET, ShareVault, Staged

EXPIRY_MS_MAX: Final = 10 * 60 * 1000
"""The longest time for which a custodian keeps a share that the ledger has not committed."""
STAGED_PER_SENDER_MAX: Final = 8
"""The maximum number of uncommitted shares of one epoch that one other custodian may have staged here."""

Place = tuple[bytes, int]
"""A compartment and one of its epochs."""


class LedgerView(NamedTuple):
    """The newest state and its membership, for one piece of work."""

    state: StateReader
    network: placement.Membership
    time_ms: int


class ShareHolder:
    """Answers the requests of a re-sharing. Methods block, and the caller must know that the ledger is up to date.

    `may_pass_over` says whether an epoch has waited long enough for a member to be passed over. `forget` evicts a
    share from the custodian's cache, and `deposited` is that cache's `ShareCache.deposited`.
    """

    def __init__(
        self,
        *,
        wallet: Wallet,
        chain_id: bytes,
        ledger: Ledger,
        shares: ShareVault,
        validators: Callable[[], ValidatorSet],
        may_pass_over: Callable[[Place], bool] = lambda place: False,
        forget: Callable[[bytes, int], None] = lambda compartment, epoch: None,
        deposited: Callable[[Place, bytes, bytes], ShareParcel | None] = lambda place, sealed, public: None,
    ) -> None:
        self._deposited = deposited
        self.institution = wallet.identity
        self._wallet = wallet
        self._chain_id = chain_id
        self._ledger = ledger
        self._shares = shares
        self._validators = validators
        self._may_pass_over = may_pass_over
        self._forget = forget

    def view(self) -> LedgerView:
        """Return a view of the newest state that caches what it reads."""
        time_ms, state = self._ledger.tip().time_ms, Overlay(self._ledger.tip_state())
        return LedgerView(state, placement.membership(state, self._validators(), time_ms), time_ms)

    def holds(self, place: Place, epoch: records.Epoch, key: boxes.BoxKey | None = None) -> bool:
        """Return whether this custodian has a share of the epoch's sharing that opens with `key` (default: any)."""
        public = (key or self._wallet.encryption).public
        return any(
            _belongs_to(self._deposited(place, one, public) or self._opened(one, key), epoch)
            for one in self._shares.candidates(*place)
        )

    def holds_current(self, place: Place) -> bool:
        """Return whether this custodian has an undamaged share of the sharing in the newest state."""
        epoch = _epoch(self._ledger.tip_state(), place)
        return epoch is not None and self.holds(place, epoch)

    def registered_key(self, state: StateReader) -> boxes.BoxKey:
        """Return the key pair that the ledger names. A share under a replaced key may be known to a thief."""
        known = identity.IDENTITIES.get(state, self.institution)
        pairs = boxes.key_pairs(self._wallet.encryption)
        return next((one for one in pairs if known and one.public == known.encryption_key), pairs[0])

    def deal(self, sender: bytes, request: DealRequest, reachable: Collection[bytes]) -> DealReply:
        """Deal this custodian's shares, but only to the custodians that the ledger prescribes.

        `reachable` are the institutions that this node is connected to.
        """
        view, plan = self.view(), request.plan
        found = [identity.IDENTITIES.get(view.state, one) for one in plan.terms.custodians]
        recipients = [one.encryption_key for one in found if one is not None]
        reply = DealReply([], [])
        for position, step in enumerate(request.steps):
            epoch = self._agreed(sender, plan, step, view)
            deal = None
            if epoch is None or not self._accepts_passing_over(plan, step, epoch, view, reachable):
                reply.declined.append(position)
            else:
                place = step.compartment, step.epoch
                held = self._wallet_share(place) if request.from_wallet else self._best_share(place, epoch)
                deal = None if held is None else deals.make_deal(held, plan, step, recipients)
            reply.deals.append(deal)
        return reply

    def stage(self, sender: bytes, request: StageRequest) -> StageReply:
        """Verify and durably store this custodian's new shares, and confirm them if all are valid."""
        view, terms = self.view(), request.plan.terms
        is_timely = view.time_ms < terms.expires_ms <= view.time_ms + EXPIRY_MS_MAX
        if (
            self.institution not in terms.custodians
            or len(request.deals) != len(request.steps)
            or not is_timely
        ):
            return StageReply(None, [])
        key = self.registered_key(view.state)
        made = [
            self._new_share(sender, request.plan, step, dealt, key, view)
            for step, dealt in zip(request.steps, request.deals, strict=True)
        ]
        if None in made:
            return StageReply(None, [position for position, one in enumerate(made) if one is None])
        staged, new = [], []
        for step, parcel in zip(request.steps, filter(None, made), strict=True):
            sealed = boxes.seal_to(key.public, codec.encode(parcel))
            staged.append(Staged(step.compartment, step.epoch, sender, terms.expires_ms, sealed))
            commitments = list(parcel.key.commitments)
            new.append(resharing.NewSharing(step.compartment, step.epoch, step.generation, commitments))
        self._shares.stage(staged)
        # The eraser may have passed while the shares were being computed.
        state = self._ledger.tip_state()
        self._shares.settle([], [one for one in staged if not resharing.live_epoch(state, *one.place)])
        signing = self._wallet.signing
        signature = signing.sign(resharing.confirmation_digest(self._chain_id, terms, new))
        return StageReply(resharing.Confirmation(self.institution, signing.public, signature), [])

    def settle(self) -> int:
        """Adopt the staged shares of certified sharings, and drop useless ones. Return how many await adoption."""
        # The time is read first, so a sharing that is missing from the state cannot be committed before it.
        time_ms = self._ledger.tip().time_ms
        newest, certified = self._ledger.tip_state(), self._ledger.certified_state()
        adopted, dropped, waiting = [], [], 0
        for one in self._shares.staged():
            parcel = self._opened(one.parcel)
            if resharing.live_epoch(newest, *one.place) is None:
                dropped.append(one)
            elif not _belongs_to(parcel, _epoch(newest, one.place)):
                if time_ms >= one.expires_ms and not _belongs_to(parcel, _epoch(certified, one.place)):
                    dropped.append(one)
            elif _belongs_to(parcel, _epoch(certified, one.place)):
                adopted.append(one)
            else:
                waiting += 1
        self._shares.settle(adopted, dropped)
        for one in adopted:
            self._forget(*one.place)
        return waiting

    def has_old_share(self, place: Place) -> bool:
        """Return whether any share of the epoch is stored here."""
        return self._shares.share(*place) is not None

    def retire(self, places: list[Place]) -> None:
        """Delete the shares of the epochs that certified re-sharings have moved away from this custodian."""
        states = self._ledger.certified_state(), self._ledger.tip_state()
        moved = [
            place
            for place in places
            if all(self.institution in sharings.former_custodians(state, *place) for state in states)
        ]
        self._shares.retire(moved)
        for place in moved:
            self._forget(*place)

    def _agreed(self, sender: bytes, plan: Plan, step: Step, view: LedgerView) -> records.Epoch | None:
        """Return the step's epoch if the ledger would accept this re-sharing from `sender`."""
        epoch = resharing.live_epoch(view.state, step.compartment, step.epoch)
        if epoch is None or sender not in epoch.custodians:
            return None
        is_next = step.generation == sharings.generation(view.state, step.compartment, step.epoch) + 1
        return (
            epoch
            if is_next and resharing.is_prescribed(epoch, plan.terms, plan.threshold, view.network)
            else None
        )

    def _accepts_passing_over(
        self, plan: Plan, step: Step, epoch: records.Epoch, view: LedgerView, reachable: Collection[bytes]
    ) -> bool:
        """Return False if the plan passes over a member before honest custodians have had time to include it.

        A present custodian must also be disconnected from this node. Otherwise a dishonest coordinator could stall a
        move, blame an honest custodian, and replace it with an accomplice.
        """
        if placement.target(epoch, view.network).custodians == tuple(plan.terms.custodians):
            return True
        if plan.terms.passed_over in epoch.custodians and plan.terms.passed_over in reachable:
            return False
        return self._may_pass_over((step.compartment, step.epoch))

    def _wallet_share(self, place: Place) -> ShareParcel | None:
        """Return the share that the patient's wallet has recently delivered, if any."""
        staged = [one for one in self._shares.staged(place) if one.sender == WALLET]
        return self._opened(staged[-1].parcel) if staged else None

    def _best_share(self, place: Place, epoch: records.Epoch) -> ShareParcel | None:
        """Return the share of the current sharing, or else the stored share of an earlier one."""
        for sealed in self._shares.candidates(*place):
            if _belongs_to(parcel := self._opened(sealed), epoch):
                return parcel
        old = self._opened(self._shares.share(*place) or b"")
        return old if old is not None and old.key.point == epoch.point else None

    def _new_share(
        self, sender: bytes, plan: Plan, step: Step, dealt: list[Deal], key: boxes.BoxKey, view: LedgerView
    ) -> ShareParcel | None:
        epoch = self._agreed(sender, plan, step, view)
        earlier = [one for one in self._shares.staged((step.compartment, step.epoch)) if one.sender == sender]
        if epoch is None or len(earlier) >= STAGED_PER_SENDER_MAX:
            return None
        index = plan.terms.custodians.index(self.institution) + 1
        try:
            commitments = deals.new_commitments(dealt, plan, epoch.point)
            public = CompartmentKey(self._chain_id, step.compartment, step.epoch, commitments)
            return deals.new_share(dealt, plan, step, public, index, key)
        except Refused:
            return None

    def _opened(self, sealed: bytes, key: boxes.BoxKey | None = None) -> ShareParcel | None:
        """Decrypt a stored share, which was verified when it was stored."""
        try:
            raw = boxes.open_sealed(key or self._wallet.encryption, sealed)
            return codec.decode(raw, ShareParcel, PARCEL_BYTES_MAX)
        except Refused:
            return None


def _epoch(state: StateReader, place: Place) -> records.Epoch | None:
    return records.EPOCHS.get(state, place[0], records.epoch_bytes(place[1]))


def _belongs_to(parcel: ShareParcel | None, epoch: records.Epoch | None) -> bool:
    return parcel is not None and epoch is not None and parcel.key.commitments == tuple(epoch.commitments)
