"""Re-sharing between custodians, with real contracts, cryptography and share stores, but no network."""

from __future__ import annotations

import itertools
import os
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import MagicMock

import msgspec
import pytest

from consilium.client.crypto import boxes, group, sharing, wallet_shares
from consilium.client.crypto.envelope import Context, HeaderFields, envelope_digest
from consilium.client.crypto.obligations import seal_conditions
from consilium.client.crypto.records import seal
from consilium.client.wallet import Wallet
from consilium.contracts.custody import placement, resharing
from consilium.contracts.kernel.conditions import Condition
from consilium.contracts.network import rules
from consilium.contracts.people import identity
from consilium.contracts.records import records, sharings
from consilium.ledger import codec
from consilium.ledger.state import MemoryState
from consilium.ledger.validators import Validator, ValidatorSet
from consilium.node.backup.missing import list_missing
from consilium.node.custody.custodian import WALLET_SHARE_MS, Custodian
from consilium.node.custody.resharing.backlog import Backlog, Task
from consilium.node.custody.resharing.coordinator import Coordinator, Failure, batch_size
from consilium.node.custody.resharing.dependents import dependents
from consilium.node.custody.resharing.handover import Handover
from consilium.node.custody.resharing.holder import STAGED_PER_SENDER_MAX, ShareHolder
from consilium.node.custody.resharing.messages import (
    DealRequest,
    HandedConditions,
    HandoverReply,
    HandoverRequest,
    Plan,
    StageRequest,
    Step,
)
from consilium.node.custody.resharing.report import report
from consilium.node.custody.resharing.service import Repair, RepairPolicy
from consilium.runtime.clock import monotonic_s
from consilium.storage import schema
from consilium.storage.kv import MemoryKV
from consilium.storage.leveldb import LevelKV
from consilium.storage.shares import ShareVault, StagedShare
from consilium.storage.vault.disk import Vault
from consilium.testkit import contracts as w
from tests.support.lost_answers import LostResult, early_and_late
from tests.unit.contracts.golden_erasure_cases import erasing

PLACE = (w.compartment_of(w.PETRA), 0)
VALIDITY_MS = 60_000


class Network:
    """Five members, of which the first `count` hold Petra's general compartment."""

    def __init__(self, threshold: int, count: int) -> None:
        self.world = w.ContractHarness().populate()
        self.wallets = sorted(
            (Wallet.create("member", "institution") for _ in range(5)), key=lambda one: one.identity
        )
        self.ids = [one.identity for one in self.wallets]
        self.actors = [w.Actor("member", one.signing, one.identity) for one in self.wallets]
        for actor, wallet in zip(self.actors, self.wallets, strict=True):
            w.settle(self.world, actor)
            known = identity.IDENTITIES.get(self.world.state, actor.id)
            known = msgspec.structs.replace(
                known, roles=["custodian"], encryption_key=wallet.encryption.public
            )
            self.put(identity.IDENTITIES.key(actor.id), known)
        self.world.validators = ValidatorSet([Validator(one.key.public, one.id) for one in self.actors])
        self.put(rules.SWITCHES.key(), rules.Switches([rules.Switched(rules.SHARED, 5, 0, True)], []))
        self.secret = sharing.make_compartment(threshold, count)
        epoch = records.Epoch(list(self.secret.commitments), self.ids[:count], 0)
        self.put(records.EPOCHS.key(PLACE[0], records.epoch_bytes(0)), epoch)
        self.disks = [MemoryKV() for _ in self.ids]
        self.vaults = [ShareVault(disk, create=True) for disk in self.disks]
        key = sharing.CompartmentKey(self.world.chain_id, *PLACE, self.secret.commitments)
        recipients = tuple(one.encryption.public for one in self.wallets[:count])
        for vault, parcel in zip(
            self.vaults, sharing.encrypt_key_shares(self.secret, key, recipients), strict=False
        ):
            vault.put_share(*PLACE, parcel)
        self.down: set[int] = set()
        self.is_patient = False
        self.commits = True
        self.tamper = lambda member, request, reply: reply
        self.sender = 0
        self.ledger = SimpleNamespace(
            tip=lambda: self.world, tip_state=lambda: self.world.state, certified_state=lambda: self.certified
        )
        self.certify()

    def put(self, key: bytes, value: codec.Wire) -> None:
        self.world.state.values[key] = codec.encode(value)

    def certify(self) -> None:
        self.certified = MemoryState(dict(self.world.state.values))

    @property
    def epoch(self) -> records.Epoch:
        return records.EPOCHS.get(self.world.state, PLACE[0], records.epoch_bytes(0))

    def holder(self, member: int) -> ShareHolder:
        return ShareHolder(
            wallet=self.wallets[member],
            chain_id=self.world.chain_id,
            ledger=self.ledger,
            shares=self.vaults[member],
            validators=lambda: self.world.validators,
            may_pass_over=lambda place: self.is_patient,
        )

    def reachable(self) -> frozenset[bytes]:
        return frozenset(one for member, one in enumerate(self.ids) if member not in self.down)

    async def ask(self, institution: bytes, request: DealRequest | StageRequest, reply: type) -> object:
        member = self.ids.index(institution)
        if member in self.down:
            return None
        holder = self.holder(member)
        if isinstance(request, DealRequest):
            answer = holder.deal(self.ids[self.sender], request, self.reachable())
        else:
            answer = holder.stage(self.ids[self.sender], request)
        return self.tamper(member, request, answer)

    async def submit(self, operation) -> str:
        if not self.commits:
            return "rpc.timeout"
        return self.world.leaf(
            self.actors[self.sender], codec.decode(operation.body, resharing.Reshare, 16_384)
        ).code

    async def reshare(self, sender: int = 0, *, passed_over: int | None = None, plan: Plan | None = None):
        """Coordinate one attempt, and return its failure or None."""
        self.sender, skipped = sender, None if passed_over is None else self.ids[passed_over]
        target = placement.target(self.epoch, self.holder(sender).view().network, [skipped])
        terms = resharing.Terms(list(target.custodians), skipped, self.world.time_ms + VALIDITY_MS)
        step = Step(*PLACE, sharings.generation(self.world.state, *PLACE) + 1)
        coordinator = Coordinator(self.world.chain_id, self.ledger, self, self)
        return (await coordinator.reshare(plan or Plan(terms, target.threshold), {step: self.epoch})).get(
            step
        )

    def restart_and_settle(self) -> None:
        self.vaults = [ShareVault(disk) for disk in self.disks]
        for member in range(len(self.ids)):
            self.holder(member).settle()
            self.holder(member).retire([PLACE])

    def finish(self) -> None:
        self.certify()
        self.restart_and_settle()

    def lose_disk(self, member: int) -> None:
        self.disks[member] = MemoryKV()
        self.vaults[member] = ShareVault(self.disks[member], create=True)

    def deliver_from_wallet(self, *members: int) -> None:
        key = sharing.CompartmentKey(self.world.chain_id, *PLACE, tuple(self.epoch.commitments))
        recipients = [one.encryption.public for one in self.wallets[: len(self.epoch.custodians)]]
        for member in members:
            custodian = Custodian(
                wallet=self.wallets[member],
                chain_id=self.world.chain_id,
                ledger=self.ledger,
                shares=self.vaults[member],
                received_store=self.vaults[member],
                envelopes=None,
                journal=None,
                staleness_max_ms=0,
                clock_ms=lambda: self.world.time_ms,
            )
            custodian.deposit(wallet_shares.encrypt_wallet_shares(self.secret, key, recipients)[member])

    def share(self, member: int) -> sharing.Share:
        raw = boxes.open_sealed(self.wallets[member].encryption, self.vaults[member].share(*PLACE))
        return codec.decode(raw, sharing.ShareParcel, 1_024).share

    def opens(self, *shares: sharing.Share) -> bool:
        powers = {one.index: group.multiply_base(one.scalar) for one in shares}
        return sharing.combine(powers) == self.secret.point

    def all_subsets_open(self) -> bool:
        shares = [self.share(self.ids.index(one)) for one in self.epoch.custodians]
        return all(self.opens(*some) for some in itertools.combinations(shares, self.epoch.threshold))


async def test_a_single_custodians_key_is_reshared_as_two_of_three() -> None:
    net = Network(1, 1)
    assert await net.reshare() is None
    net.finish()
    assert (net.epoch.point, net.epoch.threshold, net.epoch.custodians) == (net.secret.point, 2, net.ids[:3])
    assert net.all_subsets_open()
    assert not any(net.opens(net.share(member)) for member in range(3))
    assert [vault.share_count() for vault in net.vaults] == [1, 1, 1, 0, 0]


@pytest.mark.parametrize(("threshold", "count"), [(2, 3), (3, 4), (2, 5)])
async def test_every_disk_can_be_lost_in_turn_and_old_shares_do_not_combine(
    threshold: int, count: int
) -> None:
    net = Network(threshold, count)
    for member in range(count):
        old = [net.share(one) for one in range(count)]
        net.lose_disk(member)
        assert await net.reshare(member) is None
        net.finish()
        assert net.all_subsets_open()
        for stale, *fresh in itertools.permutations(range(count), threshold):
            assert not net.opens(old[stale], *map(net.share, fresh))


async def test_the_old_share_stays_until_the_new_sharing_is_certified() -> None:
    net = Network(2, 3)
    net.world.ok(net.actors[0], resharing.Leave(True))
    old = [net.share(member) for member in range(3)]
    net.commits = False
    assert "rpc.timeout" in (await net.reshare(1)).reason
    net.commits = True
    assert await net.reshare(2) is None
    net.restart_and_settle()
    assert [net.share(member) for member in range(3)] == old
    assert all(net.holder(member).holds(PLACE, net.epoch) for member in (1, 2, 3))
    net.world.time_ms += 2 * VALIDITY_MS
    net.finish()
    assert net.all_subsets_open()
    assert net.vaults[0].candidates(*PLACE) == []
    assert not any(vault.staged() for vault in net.vaults)


async def test_two_custodians_that_restore_an_older_sharing_recover_the_key() -> None:
    net = Network(2, 3)
    backups = [net.vaults[member].share(*PLACE) for member in (1, 2)]
    assert await net.reshare() is None
    net.finish()
    for member, parcel in zip((1, 2), backups, strict=True):
        net.vaults[member].put_share(*PLACE, parcel)
    net.finish()
    assert not net.all_subsets_open()
    assert await net.reshare(1) is None
    net.finish()
    assert net.all_subsets_open()


async def test_resharing_with_an_offline_custodian_succeeds_only_if_enough_others_confirm() -> None:
    net = Network(2, 3)
    net.down = {2}
    assert (await net.reshare()).blockers == (net.ids[2],)
    assert sharings.generation(net.world.state, *PLACE) == 0
    net = Network(2, 4)
    net.down = {3}
    assert await net.reshare() is None
    net.finish()
    net.down = set()
    assert not net.holder(3).holds(PLACE, net.epoch)
    assert await net.reshare(3) is None
    net.finish()
    assert net.all_subsets_open()


async def test_an_unresponsive_member_is_skipped_as_custodian_only_after_a_waiting_period() -> None:
    net = Network(1, 1)
    net.tamper = lambda member, request, reply: None if member == 1 else reply
    assert (await net.reshare()).blockers == (net.ids[1],)
    assert "dealt" in (await net.reshare(passed_over=1)).reason
    net.is_patient = True
    assert await net.reshare(passed_over=1) is None
    assert net.epoch.custodians == [net.ids[0], net.ids[2], net.ids[3]]


async def test_a_disconnected_custodian_does_not_block_a_change_of_custodians_permanently() -> None:
    net = Network(2, 3)
    net.is_patient, net.down = True, {2}
    await net.reshare(1, passed_over=2)
    assert net.epoch.custodians == net.ids[:3]  # Nothing has to move.
    net.world.ok(net.actors[0], resharing.Leave(True))
    assert (await net.reshare(1)).blockers == (net.ids[2],)
    for net.is_patient, net.down in [(False, {2}), (True, set())]:
        assert "dealt" in (await net.reshare(1, passed_over=2)).reason
    net.down = {2}
    assert await net.reshare(1, passed_over=2) is None
    net.finish()
    assert net.epoch.custodians == [net.ids[1], *net.ids[3:]]
    assert net.all_subsets_open()
    assert net.vaults[2].candidates(*PLACE) == []


@pytest.mark.parametrize(("threshold", "count"), [(1, 1), (2, 3), (3, 4)])
async def test_the_wallet_restores_a_reshared_key_that_has_too_few_shares(threshold: int, count: int) -> None:
    net = Network(threshold, count)
    assert await net.reshare() is None
    net.finish()
    net.lose_disk(1)
    net.lose_disk(2)
    net.deliver_from_wallet(1, 1)
    assert len(net.vaults[1].staged()) == 1
    assert (await net.reshare(1)).is_lost
    net.deliver_from_wallet(*range(len(net.epoch.custodians)))
    assert [net.holder(member).holds_current(PLACE) for member in (0, 1)] == [True, False]
    net.finish()
    assert await net.reshare(1) is None
    net.world.time_ms += WALLET_SHARE_MS
    net.finish()
    assert net.all_subsets_open()
    assert not any(vault.staged() for vault in net.vaults)


async def test_a_damaged_share_is_not_confirmed_and_is_repaired() -> None:
    net = Network(2, 3)
    stored = net.vaults[1].share(*PLACE)
    net.vaults[1].put_share(*PLACE, stored[:-1] + bytes([stored[-1] ^ 1]))
    assert [net.holder(member).holds_current(PLACE) for member in range(3)] == [True, False, True]
    assert await net.reshare(1) is None
    net.finish()
    assert net.holder(1).holds_current(PLACE)


async def test_a_repaired_share_is_no_longer_listed_as_missing_once_its_sharing_is_in_force() -> None:
    net = Network(2, 3)
    anchor, vault = w.anchoring("a", w.PETRA), MemoryKV()
    net.world.ok(w.NORTH, anchor)
    vault.write(
        [(schema.ANCHORED + anchor.envelope, anchor.record), (schema.ENVELOPE_SIZE + anchor.envelope, b"1")],
        sync=False,
    )
    net.lose_disk(1)

    def missing_parts():
        stores = SimpleNamespace(vault=vault, shares=net.disks[1])
        listing = list_missing(
            stores, net.world.state, net.ids[1], lambda *place: net.holder(1).holds_current(place), print
        )
        return [record["lacks"] for record in listing["missing"]]

    net.commits = False
    assert await net.reshare(1) is not None
    assert (len(net.vaults[1].staged()), missing_parts()) == (1, [["key share"]])
    net.commits = True
    assert await net.reshare(1) is None
    assert (net.vaults[1].share(*PLACE), missing_parts()) == (None, [])


async def test_custodians_send_sub_shares_only_to_the_custodians_that_the_ledger_prescribes() -> None:
    net = Network(2, 3)
    net.is_patient = True
    expires_ms, step = net.world.time_ms + VALIDITY_MS, Step(*PLACE, 1)
    for sender, custodians, threshold in [(0, net.ids[:3], 1), (0, net.ids[2:], 2), (4, net.ids[:3], 2)]:
        request = DealRequest(Plan(resharing.Terms(custodians, None, expires_ms), threshold), [step])
        reply = net.holder(1).deal(net.ids[sender], request, net.reachable())
        assert (reply.deals, reply.declined) == ([None], [0])


async def test_a_bad_deal_is_never_confirmed_and_other_dealers_replace_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    net = Network(2, 4)

    def tamper(member: int, request: object, reply):
        if member == 0 and isinstance(request, DealRequest):
            reply.deals[0] = msgspec.structs.replace(reply.deals[0], parcels=reply.deals[0].parcels[::-1])
        return reply

    net.tamper = tamper
    monkeypatch.setattr("secrets.SystemRandom.shuffle", lambda self, dealers: None)
    assert "confirmed" in (await net.reshare(1)).reason
    assert not any(vault.staged() for vault in net.vaults)
    monkeypatch.setattr("secrets.SystemRandom.shuffle", lambda self, dealers: dealers.reverse())
    assert await net.reshare(1) is None
    net.finish()
    assert net.all_subsets_open()


async def test_staged_shares_are_limited_per_sender_and_do_not_block_other_coordinators() -> None:
    net = Network(2, 3)
    net.commits = False
    for _ in range(STAGED_PER_SENDER_MAX + 2):
        await net.reshare(0)
    assert len(net.vaults[1].staged()) == STAGED_PER_SENDER_MAX
    net.commits = True
    assert await net.reshare(1) is None


async def test_a_custodian_plans_no_resharing_that_the_ledger_would_refuse_as_repeated() -> None:
    net = Network(2, 3)
    assert await net.reshare(0) is None
    net.finish()

    def planned_count(member: int) -> int:
        parts = (
            "chain",
            "shares",
            "vault",
            "peers",
            "validators",
            "submitter",
            "confirm",
            "cache",
            "is_lost",
        )
        repair = Repair(
            wallet=net.wallets[member],
            is_current=lambda: True,
            policy=RepairPolicy(),
            **dict.fromkeys(parts, MagicMock()),
        )
        repair.holder, repair._survey = (
            net.holder(member),
            SimpleNamespace(examine_epoch=lambda *_: net.epoch),
        )
        repair._backlog.epochs[PLACE] = Task(0, 0, is_missing=True)
        batches, _ = repair._plan_due_work(net.reachable())
        return len(batches)

    assert (planned_count(0), planned_count(1)) == (0, 1)
    net.world.time_ms += resharing.REPEAT_PAUSE_MS
    assert planned_count(0) == 1
    assert await net.reshare(0) is None


async def test_a_confirmation_signed_with_the_wrong_key_does_not_fail_the_resharing() -> None:
    net = Network(2, 4)
    net.wallets[3] = SimpleNamespace(
        identity=net.ids[3], encryption=net.wallets[3].encryption, key_for=lambda use: w.NOBODY.key
    )
    assert await net.reshare() is None


async def test_a_share_under_a_replaced_key_is_refreshed_for_the_new_key_only() -> None:
    net = Network(2, 3)
    stolen, fresh, old = net.wallets[2].encryption, boxes.new_box_key(), net.share(2)
    ring = boxes.KeyRing.of(fresh, (stolen,))
    net.wallets[2] = SimpleNamespace(identity=net.ids[2], encryption=ring, key_for=net.wallets[2].key_for)
    known = identity.IDENTITIES.get(net.world.state, net.ids[2])
    net.put(identity.IDENTITIES.key(net.ids[2]), msgspec.structs.replace(known, encryption_key=fresh.public))
    holder = net.holder(2)
    assert holder.holds(PLACE, net.epoch)
    assert not holder.holds(PLACE, net.epoch, holder.registered_key(net.world.state))
    assert await net.reshare(2) is None
    net.finish()
    assert [net.holder(2).holds(PLACE, net.epoch, key) for key in (fresh, stolen)] == [True, False]
    assert not net.opens(old, net.share(0))


async def test_header_keys_and_conditions_go_only_to_custodians_who_verify_them() -> None:
    net = Network(1, 1)
    chain_id, first = net.world.chain_id, net.wallets[0]
    anchor, grant = w.anchoring("a", w.PETRA), w.granting("c", w.SOUTH)
    context = Context(chain_id, anchor.record, *PLACE, w.NORTH.id)
    fields, slots = HeaderFields("Observation", "1", "text/plain"), (first.encryption.public,)
    envelope = seal(b"pulse", context, net.secret.point, first.author_keys, slots, fields).envelope
    conditions, digest = seal_conditions(chain_id, grant.consent, [Condition(0, ["Observation"])], slots)
    net.world.ok(w.NORTH, msgspec.structs.replace(anchor, envelope=envelope_digest(envelope)))
    provisions = [msgspec.structs.replace(grant.provisions[0], conditional=True)]
    net.world.ok(w.PETRA, msgspec.structs.replace(grant, provisions=provisions, obligations=digest))
    assert await net.reshare() is None

    def handover(member: int, *held: bytes) -> Handover:
        vault = Vault(MemoryKV(), envelope_digest, create=True)
        vault.put_many([(envelope_digest(one), one) for one in held])
        return Handover(
            wallet=net.wallets[member],
            chain_id=chain_id,
            state=lambda: net.world.state,
            shares=net.vaults[member],
            vault=vault,
        )

    def lacks(one: Handover) -> tuple[bool, bool]:
        state, time_ms = net.world.state, net.world.time_ms
        return one.lacks_header_key(state, anchor.record), one.lacks_conditions(state, grant.consent, time_ms)

    old, new, third = handover(0, envelope, conditions), handover(1, envelope), handover(2, envelope)
    request = HandoverRequest([anchor.record], [grant.consent])
    assert [lacks(one) for one in (old, new, handover(4))] == [(False, False), (True, True), (False, False)]
    assert old.serve(net.ids[4], request) == HandoverReply([None], [None])
    forged = boxes.seal_to(net.wallets[1].encryption.public, bytes(32))
    new.accept(request, HandoverReply([forged], [HandedConditions(conditions, forged)]))
    assert lacks(new) == (True, True)
    new.accept(request, old.serve(net.ids[1], request))
    third.accept(request, new.serve(net.ids[2], request))
    assert lacks(new) == lacks(third) == (False, False)


def test_the_report_warns_about_overdue_repairs_and_stuck_ones_are_set_aside() -> None:
    now_s, survey = monotonic_s(), SimpleNamespace(is_scanning=False, height=7, is_in_force=True)
    blocked = Failure("too few custodians are connected", (bytes(16),))
    backlog = Backlog(
        {
            (b"new", 0): Task(now_s + 1_000, now_s, is_moving=True),
            (b"unused", 0): Task(
                now_s - 1_000, now_s, True, has_records=False, failure=Failure("", is_lost=True)
            ),
        }
    )
    quiet = report(backlog, survey, 0, is_enabled=True)
    assert (quiet.pending, quiet.moving, quiet.unused, quiet.warning) == (1, 1, 1, "")
    backlog.epochs[b"old", 0] = Task(now_s - 1_000, now_s, is_missing=True, failure=blocked)
    assert report(backlog, survey, 0, is_enabled=True).warning.endswith(f"(waiting for {'00' * 16})")
    survey.is_in_force = False
    assert "needs protocol version 5" in report(backlog, survey, 0, is_enabled=True).warning
    backlog.make_room(now_s)
    assert (list(backlog.epochs), report(backlog, survey, 0, is_enabled=True).pending) == ([(b"new", 0)], 2)


def test_missing_shares_are_reported_although_repair_is_turned_off() -> None:
    long_ago_s, survey = monotonic_s() - 1_000, SimpleNamespace(is_scanning=False, height=7, is_in_force=True)
    backlog = Backlog({(b"moving", 0): Task(long_ago_s, long_ago_s, is_moving=True)})
    assert report(backlog, survey, 0, is_enabled=False).warning == ""
    backlog.epochs[b"missing", 0] = Task(long_ago_s, long_ago_s, is_missing=True)
    warning = report(backlog, survey, 0, is_enabled=False).warning
    assert warning.startswith("1 key shares")
    assert warning.endswith("repair is turned off (`custodian.repair`)")


async def test_a_compartment_depends_on_its_only_custodian_until_it_is_reshared() -> None:
    net = Network(1, 1)
    net.world.ok(w.NORTH, w.anchoring("a", w.PETRA))
    state = net.world.state
    chain = SimpleNamespace(
        state=state, tip=net.world, state_rows=lambda *_: [(b"", *row) for row in state.values.items()]
    )
    assert await dependents(chain, net.ids[0], net.world.validators) == (1, 1, 1, 1)
    assert await net.reshare() is None
    net.finish()
    assert await dependents(chain, net.ids[0], net.world.validators) == (1, 1, 0, 0)
    net.world.ok(net.actors[0], resharing.Leave(True))
    assert await net.reshare() is None
    assert await dependents(chain, net.ids[0], net.world.validators) == (0, 0, 0, 0)


async def test_too_few_shares_are_reported_as_lost() -> None:
    net = Network(2, 3)
    net.lose_disk(1)
    net.lose_disk(2)
    assert (await net.reshare(1)).is_lost


async def test_an_erased_epoch_is_not_repaired_and_its_staged_shares_are_erased() -> None:
    net = Network(1, 1)
    net.commits = False
    await net.reshare()
    net.world.ok(w.PETRA, erasing(compartment=PLACE[0], epoch=0))
    assert net.vaults[1].epochs_of(PLACE[0]) == [0]
    net.vaults[1].erase(*PLACE)
    assert ShareVault(net.disks[1]).candidates(*PLACE) == []
    net.commits = True
    assert await net.reshare() is not None
    assert net.vaults[1].candidates(*PLACE) == []


def test_a_scrub_removes_replaced_shares_from_the_disk_and_keeps_the_new_ones(tmp_path: Path) -> None:
    vault = ShareVault(LevelKV(tmp_path / "shares", create=True), create=True)
    old, retired, abandoned, new, handed = (os.urandom(100) for _ in range(5))
    other = (bytes(16), 0)
    vault.put_share(*PLACE, old)
    vault.put_share(*other, retired)
    vault.put_handed_keys({bytes(32): handed}, sync=True)
    staged = [
        StagedShare(*place, bytes(16), 1, parcel)
        for place, parcel in [(PLACE, new), (other, new), (PLACE, abandoned)]
    ]
    vault.stage(staged)
    vault.retire([other])
    vault.settle(staged[:2], staged[2:])
    vault.erase_handed_keys([bytes(32)])
    assert vault.scrub()
    assert (vault.candidates(*PLACE), vault.candidates(*other), vault.compartment_count()) == (
        [new],
        [new],
        2,
    )
    vault.close()
    disk = b"".join(file.read_bytes() for file in (tmp_path / "shares").iterdir())
    assert [secret in disk for secret in (old, retired, abandoned, handed, new)] == [False] * 4 + [True]


@pytest.mark.parametrize("threshold", range(1, 17))
def test_a_full_batch_fits_in_one_operation(threshold: int) -> None:
    new = [resharing.NewSharing(bytes(16), 65_535, 2**40, [bytes(32)] * threshold)] * batch_size(threshold)
    terms = resharing.Terms([bytes(16)] * 16, bytes(16), 2**50)
    body = resharing.Reshare(terms, new, [resharing.Confirmation(bytes(16), bytes(32), bytes(64))] * 16)
    assert len(codec.encode(body)) <= 16 * 1024


@early_and_late
async def test_custody_reshare_takes_effect_once_despite_a_timeout(is_late):
    net = Network(2, 3)
    submitter = LostResult(net.submit, is_late)
    net.submit = submitter.submit
    assert "rpc.timeout" in (await net.reshare()).reason
    if is_late:  # Otherwise the survey finds that the work is done.
        await net.reshare()
    net.finish()
    assert (submitter.codes.count("ok"), sharings.generation(net.world.state, *PLACE)) == (1, 1)
    assert net.all_subsets_open()
