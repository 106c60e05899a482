"""A receipt restores an erasure that a quorum recovery has lost, and erases nothing else."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from consilium.contracts.custody.erasure_restoration import (
    DestroyKey,
    claimed_by,
    is_in_force,
    proof_in,
)
from consilium.contracts.erasure.erasure import CONTEST_MS
from consilium.contracts.erasure.erasure_types import (
    ERASURES,
    AttestErasure,
    CarryOutErasure,
    ContestErasure,
    Erasure,
    ErasureVerdict,
)
from consilium.contracts.erasure.retention_rules import DeclareRetention, retained_by, rule_id
from consilium.contracts.network import ballot
from consilium.contracts.records import records, tombstones
from consilium.contracts.registry import SHARED, Registry
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.node.custody.holders import HolderLookup
from consilium.node.custody.lost_erasures.receipts import Receipt
from consilium.node.custody.lost_erasures.service import LostErasures
from consilium.node.custody.lost_erasures.view import StateWithErasures
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DAY_MS, NORTH, PAUL, PETRA, SOUTH, WEST, ContractHarness
from tests.support.lost_answers import LostResult, early_and_late
from tests.unit.contracts.erasure.lost_blocks import lost_branch, receipt_of, set_of
from tests.unit.contracts.golden_erasure_cases import erasing, erasure as erasure_id, holding
from tests.unit.contracts.records.records_fixtures import beginning

GENERAL = w.compartment_of(PETRA)
BY_NORTH, BY_SOUTH, LATER = (w.anchoring(label, PETRA, bundle=label) for label in ("north", "south", "later"))
CATEGORY, RECORD = erasing(compartment=GENERAL, epoch=0), erasing(records=[BY_NORTH.record])
EAST, NEW, OTHER = map(w.actor, ("east", "new validator", "other validator"))
VALIDATORS = (NORTH, SOUTH, WEST, EAST)


@pytest.fixture(scope="module")
def charted() -> ContractHarness:
    world = ContractHarness().populate()
    world.validators = set_of(VALIDATORS)
    world.ok(NORTH, BY_NORTH)
    world.ok(SOUTH, BY_SOUTH)
    return world


@pytest.fixture
def world(charted: ContractHarness) -> ContractHarness:
    return lost_branch(charted)


def lose(world, *steps, **options):
    """Execute pairs of a sender and a body in blocks that are lost, and return the erasure's receipt."""
    branch = lost_branch(world)
    for sender, body in steps:
        branch.ok(sender, body)
    return receipt_of(branch, erasure_id(), options.pop("signers", VALIDATORS), **options)


def restore(world, receipt) -> Erasure:
    """Restore an erasure, and return its state entry."""
    verdict = codec.decode(world.ok(WEST, receipt).results[0], ErasureVerdict, 1 << 14)
    entry = ERASURES.get(world.state, verdict.erasure)
    assert (verdict.kept, verdict.holders) == (entry.kept, entry.holders)
    return entry


def erased(state, *anchors) -> list[bool]:
    lookup = HolderLookup(state)
    results = [records.is_erased(state, records.RECORDS.get(state, anchor.record)) for anchor in anchors]
    assert [lookup.is_erased(lookup.of(anchor.record)) for anchor in anchors] == results
    return results


@pytest.mark.parametrize(
    ("order", "expected"),
    [(erasing(), [True, True, True]), (CATEGORY, [True, True, False]), (RECORD, [True, False, False])],
    ids=["patient", "category", "record"],
)
def test_an_erasure_is_enforced_and_restored_with_its_scope_after_two_recoveries(world, order, expected):
    receipt = lose(world, (PETRA, order))
    world.ok(NORTH, LATER)
    anchors = (BY_NORTH, BY_SOUTH, LATER)
    assert erased(world.state, *anchors) == [False] * 3
    assert erased(StateWithErasures(world.state, [claimed_by(receipt)]), *anchors) == expected

    second_branch = lost_branch(world)
    restore(second_branch, receipt)
    for kept_receipt in (receipt, receipt_of(second_branch, erasure_id(), VALIDATORS)):
        recovered = lost_branch(world)
        entry = restore(recovered, kept_receipt)
        assert erased(recovered.state, *anchors) == expected
        assert entry == ERASURES.get(recovered.state, erasure_id())
        assert (entry.requested_by, entry.carried_out_ms) == (
            PETRA.id,
            claimed_by(receipt).entry.carried_out_ms,
        )
        assert entry.missing == sorted(validator.id for validator in VALIDATORS)
        assert recovered.refused(WEST, receipt) == "erasure.erased"


def test_an_erasure_that_is_not_final_is_not_restored(world):
    for steps in (
        [],
        [(NORTH, RECORD)],
        [(NORTH, RECORD), (PETRA, ContestErasure(erasure_id()))],
        [(NORTH, holding()), (PETRA, RECORD)],
    ):
        assert world.refused(WEST, lose(world, *steps)) == "erasure.bad_receipt"


def test_a_lost_execution_is_restored_over_its_surviving_request(world):
    world.ok(NORTH, RECORD)
    world.time_ms += CONTEST_MS
    restore(world, lose(world, (NORTH, CarryOutErasure(erasure_id()))))
    assert [event.kind for event in world.events] == ["erasure.carried_out", "erasure.restored"]
    assert erased(world.state, BY_NORTH, BY_SOUTH) == [True, False]


def test_the_holds_and_retention_rules_of_the_erasure_apply_and_later_ones_do_not(world):
    rule = DeclareRetention("claims", "legal-obligation", DAY_MS)
    receipt = lose(world, (NORTH, holding()), (WEST, rule), (PETRA, erasing()))
    world.ok(SOUTH, holding("later"))
    entry = restore(world, receipt)
    assert erased(world.state, BY_NORTH, BY_SOUTH) == [False, True]
    assert retained_by(world.state, WEST.id, PETRA.id) == {rule_id("claims"): entry.carried_out_ms + DAY_MS}


def test_a_held_record_is_not_erased_with_the_others(world):
    both = erasing(records=[BY_NORTH.record, BY_SOUTH.record])
    restore(world, lose(world, (NORTH, holding()), (PETRA, both)))
    assert erased(world.state, BY_NORTH, BY_SOUTH) == [False, True]


def test_a_patient_whose_enrolment_was_lost_too_stays_erased(world):
    ada = w.actor("ada")
    enrolment, record = world.enrolment(ada, NORTH, "patient"), w.anchoring("ada", ada, bundle="ada")
    steps = [(NORTH, enrolment), (NORTH, w.opening(ada)), (NORTH, record)]
    restore(world, lose(world, *steps, (ada, erasing(patient=ada))))
    assert [world.leaf(*step).code for step in steps][-1] != "ok"
    assert tombstones.patient_erased(world.state, ada.id)


def test_an_erasure_of_lost_records_erases_nothing_else(world):
    restore(world, lose(world, (NORTH, LATER), (PETRA, erasing(records=[LATER.record]))))
    assert erased(world.state, BY_NORTH, BY_SOUTH) == [False, False]
    assert not tombstones.patient_erased(world.state, PETRA.id)


def test_an_epoch_that_began_after_the_recovery_is_not_erased(world):
    receipt = lose(world, (PETRA, beginning(PETRA)), (PETRA, erasing(compartment=GENERAL, epoch=1)))
    world.ok(PETRA, beginning(PETRA, "another point"))
    restore(world, receipt)
    world.ok(NORTH, replace(LATER, epoch=1))
    assert erased(world.state, BY_NORTH, LATER) == [True, False]


def test_the_key_of_an_epoch_that_had_ended_is_destroyed_at_once(world):
    world.ok(PETRA, beginning(PETRA))
    assert restore(world, lose(world, (PETRA, CATEGORY))).epoch == 0
    assert tombstones.shares_erased(world.state, PETRA.id, GENERAL, 0)


def test_a_key_that_later_records_may_need_is_destroyed_only_if_an_honest_validator_finds_none(world):
    receipt = lose(world, (PETRA, CATEGORY))
    for_repair = StateWithErasures(world.state, [claimed_by(receipt)], hides_keys=True)
    assert tombstones.shares_erased(for_repair, PETRA.id, GENERAL, 0)
    assert restore(world, receipt).epoch is None
    assert world.refused(NORTH, LATER) == "erasure.erased"
    world.ok(NORTH, AttestErasure(erasure_id()))
    report = DestroyKey(erasure_id())
    world.ok(NORTH, report)
    assert world.refused(NORTH, report) == "erasure.attested_already"
    assert world.refused(PAUL, report) == "governance.no_validator"
    assert not tombstones.shares_erased(world.state, PETRA.id, GENERAL, 0)
    world.ok(SOUTH, report)
    assert tombstones.shares_erased(world.state, PETRA.id, GENERAL, 0)
    entry = ERASURES.get(world.state, erasure_id())
    assert (entry.epoch, entry.attested) == (0, [])


@pytest.mark.parametrize("order", [erasing(), CATEGORY, RECORD], ids=["patient", "category", "record"])
def test_taking_an_erasures_id_does_not_prevent_its_restoration(world, order):
    receipt = lose(world, (PETRA, order))
    world.ok(PAUL, erasing(patient=PAUL))
    assert restore(world, receipt).patient == PETRA.id
    assert ERASURES.get(world.state, erasure_id()).patient == PAUL.id
    assert erased(world.state, BY_NORTH) == [True]
    assert is_in_force(world.state, claimed_by(receipt))
    assert world.refused(WEST, receipt) == "erasure.erased"


@pytest.mark.parametrize(
    ("options", "retired", "code"),
    [
        ({"chain_id": w.some("another network", 32)}, [], "receipt.wrong_chain"),
        ({"signers": (NORTH,)}, [], "erasure.bad_receipt"),
        ({"signers": (NORTH, SOUTH, NEW, OTHER)}, [], "erasure.bad_receipt"),
        ({"signers": (NORTH, NEW, OTHER, SOUTH)}, [NEW, OTHER], "erasure.bad_receipt"),
        ({"signers": (NORTH, SOUTH, NEW, WEST)}, [NEW], "ok"),
        ({"signers": (NORTH, SOUTH, NEW, WEST), "earlier_signers": VALIDATORS}, [], "ok"),
    ],
    ids=["another network", "one validator", "strangers", "retired keys", "a rotated key", "a lost rotation"],
)
def test_only_validators_that_the_chain_knows_can_sign_a_receipt(world, options, retired, code):
    receipt = lose(world, (PETRA, erasing()), **options)
    for validator in retired:
        world.state.values[ballot.RETIRED.key(validator.key.public)] = codec.encode(
            ballot.Retired(EAST.id, 1)
        )
    assert world.leaf(WEST, receipt).code == code


def test_a_changed_receipt_is_refused(world):
    receipt = lose(world, (PETRA, erasing()))
    proof = proof_in(receipt)
    entry, tombstone = proof.entries
    of_paul = replace(entry, value=entry.value.replace(PETRA.id, PAUL.id))
    for changes, code in (
        ({"entries": [of_paul, tombstone]}, "receipt.invalid"),
        ({"entries": [entry]}, "receipt.invalid"),
        ({"header": replace(proof.header, time_ms=1)}, "certificate.invalid"),
    ):
        assert world.refused(WEST, replace(receipt, proof=codec.encode(replace(proof, **changes)))) == code
    assert world.refused(WEST, replace(receipt, erasure=erasure_id("another"))) == "receipt.invalid"


def test_a_receipt_with_a_damaged_byte_is_refused_and_changes_no_state(world):
    receipt = lose(world, (PETRA, erasing()), earlier_signers=VALIDATORS, signers=(*VALIDATORS[:3], NEW))
    for position in range(0, len(receipt.proof), 11):
        proof = bytearray(receipt.proof)
        proof[position] ^= 0x81
        assert world.refused(WEST, replace(receipt, proof=bytes(proof))), position
    assert not tombstones.patient_erased(world.state, PETRA.id)


def test_the_rule_needs_the_vote_for_version_7():
    assert "erasure.restore" not in Registry(SHARED[6]).operations
    assert "erasure.restore" in Registry(SHARED[7]).operations


async def repeat_in_node(world, submitter, folder, step):
    """Run a step of a node's job in two rounds, and return the node's service."""
    chain = SimpleNamespace(state=world.state, tip=world, chain_id=world.chain_id, base=0)
    unused = dict.fromkeys(("index", "database", "rulebook", "validators"))
    service = LostErasures(data_dir=folder, chain=chain, submitter=submitter, has_recovered=False, **unused)
    service._ledger, service._kept_key_ids = SimpleNamespace(records_in=lambda *_: []), {erasure_id()}
    service._can_restore = lambda: True  # The harness runs the newest rules without a vote.
    with pytest.raises(Refused, match=r"rpc\.timeout"):
        await step(service)
    service._has_met_outage = False
    await step(service)
    return service


@early_and_late
async def test_erasure_restore_takes_effect_once_despite_a_timeout(world, tmp_path, is_late):
    receipt = Receipt.decode(codec.encode(lose(world, (PETRA, erasing()))))
    submitter = LostResult.on(world, WEST, is_late)
    service = await repeat_in_node(world, submitter, tmp_path, lambda service: service._restore(receipt))
    assert (submitter.codes, service._refusals) == (["ok"] + ["erasure.erased"] * is_late, {})


@early_and_late
async def test_erasure_destroy_key_takes_effect_once_despite_a_timeout(world, tmp_path, is_late):
    restore(world, lose(world, (PETRA, CATEGORY)))
    submitter = LostResult.on(world, NORTH, is_late)
    service = await repeat_in_node(
        world, submitter, tmp_path, lambda service: service._report_unused_key(erasure_id())
    )
    assert (submitter.codes, service._kept_key_ids) == (["ok", "erasure.attested_already"], set())
