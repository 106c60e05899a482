"""Erasure: who may order it, what holds keep, what is gone from then on, and who must attest."""

from __future__ import annotations

import pytest

from consilium.contracts.access import (
    access,
    summaries,
)
from consilium.contracts.erasure import erasure, erasure_types, retention
from consilium.contracts.erasure.erasure import CONTEST_MS
from consilium.contracts.erasure.erasure_types import ERASURES, Attested, ErasureVerdict
from consilium.contracts.kernel.classes import (
    CLASSES,
    HIV,
    VIOLENCE,
)
from consilium.contracts.records import (
    keepers,
    records,
    tombstones,
)
from consilium.ledger import codec
from consilium.ledger.execution import ReceiptLeaf
from consilium.testkit import contracts as w
from consilium.testkit.contracts import NORTH, PAUL, PETRA, SOUTH, WEST, ContractHarness, some
from tests.unit.contracts import care, summarising
from tests.unit.contracts.erasure.erasure_fixtures import FIRST, erase
from tests.unit.contracts.golden_erasure_cases import erasing, erasure as erasure_id, holding
from tests.unit.contracts.records.records_fixtures import beginning

SECOND = w.anchoring("s", PETRA, bundle="s")
BOTH = w.anchoring("h", PETRA, bundle="h", classes=(HIV, VIOLENCE))
PLACE = w.compartment_of(PETRA)


@pytest.fixture
def world() -> ContractHarness:
    """Petra has a record by North, one by South, and one of two classes by South; South may read."""
    world = ContractHarness().populate()
    world.ok(NORTH, FIRST)
    world.ok(SOUTH, SECOND)
    world.ok(SOUTH, BOTH)
    world.ok(PETRA, w.granting("c", SOUTH))
    return world


def attest(world: ContractHarness, who: w.Actor, label: str = "e") -> Attested:
    leaf = world.ok(who, erasure_types.AttestErasure(erasure_id(label)))
    return codec.decode(leaf.results[0], Attested, 1 << 10)


def basis(world: ContractHarness, record: bytes, who: w.Actor = SOUTH, purpose: str = "TREAT") -> str:
    (verdict,) = world.ask(who, records_=[record], purpose=purpose).verdicts
    assert (verdict.valid_until > 0) == verdict.allow
    return verdict.basis


def test_an_erased_record_is_denied_as_erased_and_its_commitments_are_blanked(world: ContractHarness) -> None:
    verdict = erase(world, PETRA, erasing(records=[FIRST.record]))
    assert (verdict.outcome, verdict.kept, verdict.holders) == ("carried-out", [], [NORTH.id])
    assert basis(world, FIRST.record) == "erased"
    assert basis(world, SECOND.record) == "consent"
    assert records.visible_record(world.state, FIRST.record) is None
    known = records.RECORDS.get(world.state, FIRST.record)
    assert known is not None
    assert (known.anchor, known.envelope) == (bytes(32), bytes(32))
    again = w.anchoring("r", PETRA, bundle="again")
    assert world.refused(NORTH, again) == "records.id_taken"


def test_an_erasure_invalidates_earlier_access_decisions(world: ContractHarness) -> None:
    decision = world.ask(SOUTH, compartments=[PLACE])
    (verdict,) = decision.verdicts
    erase(world, PETRA, erasing())
    assert access.still_stands(world.state, decision, verdict, world.time_ms) == "erasure.erased"


def test_the_erasure_event_lists_the_records_and_envelopes_to_destroy(world: ContractHarness) -> None:
    erase(world, PETRA, erasing(records=[FIRST.record, BOTH.record]))
    (told,) = [event for event in world.events if event.kind == "erasure.carried_out"]
    data = codec.decode(told.data, erasure_types.Erased, 1 << 14)
    assert (data.records, data.envelopes) == (
        [FIRST.record, BOTH.record],
        [FIRST.envelope, BOTH.envelope],
    )
    assert told.subjects == [PETRA.id, erasure_id()]


def test_a_legal_hold_blocks_erasure_with_its_basis_until_it_expires(world: ContractHarness) -> None:
    ends = world.time_ms + w.DAY_MS
    world.ok(NORTH, holding(not_after=ends))
    refused = erase(world, PETRA, erasing(records=[FIRST.record]))
    (kept,) = refused.kept
    assert refused.outcome == "refused"
    assert (kept.record, kept.holder, kept.basis, kept.not_after) == (
        FIRST.record,
        NORTH.id,
        "legal-obligation",
        ends,
    )
    assert basis(world, FIRST.record) == "consent"
    partly = erase(world, PETRA, erasing("both", records=[FIRST.record, SECOND.record]))
    assert (partly.outcome, [one.record for one in partly.kept]) == ("partly", [FIRST.record])
    assert basis(world, SECOND.record) == "erased"
    world.time_ms = ends
    assert erase(world, PETRA, erasing("late", records=[FIRST.record])).outcome == "carried-out"


def test_a_hold_on_one_compartment_does_not_retain_other_compartments(world: ContractHarness) -> None:
    world.ok(SOUTH, holding(compartment=w.compartment_of(PETRA, VIOLENCE)))
    named = erasing(records=[SECOND.record, BOTH.record])
    assert [one.record for one in erase(world, PETRA, named).kept] == [BOTH.record]


def test_a_lifted_hold_no_longer_blocks_erasure(world: ContractHarness) -> None:
    world.ok(NORTH, holding())
    world.ok(NORTH, retention.LiftHold(some("hold/h")))
    assert erase(world, PETRA, erasing(records=[FIRST.record])).outcome == "carried-out"
    assert world.refused(NORTH, retention.LiftHold(some("hold/h"))) == "retention.lifted_already"


def test_erasing_a_compartment_up_to_an_epoch_leaves_later_epochs_usable(world: ContractHarness) -> None:
    world.ok(PETRA, beginning(PETRA))
    later = w.anchoring("later", PETRA, bundle="later", epoch=1)
    world.ok(NORTH, later)
    verdict = erase(world, PETRA, erasing(compartment=PLACE, epoch=0))
    assert verdict.holders == sorted([NORTH.id, SOUTH.id])
    assert [basis(world, one.record) for one in (FIRST, SECOND, later)] == ["erased", "erased", "consent"]
    assert tombstones.shares_erased(world.state, PETRA.id, PLACE, 0)
    assert not tombstones.shares_erased(world.state, PETRA.id, PLACE, 1)
    assert world.refused(PETRA, erasing("again", compartment=PLACE, epoch=0)) == "erasure.erased"
    erase(world, PETRA, erasing("next", compartment=PLACE, epoch=1))
    assert world.refused(NORTH, w.anchoring("x", PETRA, bundle="x", epoch=1)) == "erasure.erased"
    world.ok(PETRA, beginning(PETRA, "third"))
    world.ok(NORTH, w.anchoring("x", PETRA, bundle="x", epoch=2))
    assert basis(world, w.record_id("x")) == "consent"


def test_a_multi_category_record_is_erased_with_any_of_its_categories(world: ContractHarness) -> None:
    verdict = erase(world, PETRA, erasing(compartment=w.compartment_of(PETRA, VIOLENCE), epoch=0))
    assert verdict.holders == sorted([NORTH.id, SOUTH.id])
    assert records.visible_record(world.state, BOTH.record) is None
    # What is recorded in the class's next epoch is not meant.
    place = w.compartment_of(PETRA, VIOLENCE)
    points = [w.some_point("fresh/1"), w.some_point("fresh/2")]
    world.ok(PETRA, records.BeginEpoch(place, points, [NORTH.id, SOUTH.id]))
    after = w.anchoring("after", PETRA, bundle="after", classes=(HIV, VIOLENCE))
    world.ok(SOUTH, after)
    assert records.visible_record(world.state, after.record) is not None


def test_erasing_a_compartments_old_epoch_spares_later_multi_category_records(
    world: ContractHarness,
) -> None:
    place = w.compartment_of(PETRA, VIOLENCE)
    points = [w.some_point("fresh/1"), w.some_point("fresh/2")]
    world.ok(PETRA, records.BeginEpoch(place, points, [NORTH.id, SOUTH.id]))
    after = w.anchoring("after", PETRA, bundle="after", classes=(HIV, VIOLENCE))
    world.ok(SOUTH, after)
    erase(world, PETRA, erasing(compartment=place, epoch=0))
    assert records.visible_record(world.state, BOTH.record) is None
    assert records.visible_record(world.state, after.record) is not None


def test_an_erased_patients_chart_cannot_be_read_or_written(world: ContractHarness) -> None:
    verdict = erase(world, PETRA, erasing())
    assert (verdict.outcome, verdict.holders) == ("carried-out", sorted([NORTH.id, SOUTH.id]))
    for who, purpose in ((SOUTH, "TREAT"), (PETRA, "PATRQT"), (NORTH, "TREAT")):
        assert basis(world, SECOND.record, who, purpose) == "erased"
        (named,) = world.ask(who, compartments=[PLACE], purpose=purpose).verdicts
        assert named.basis == "erased"
    world.ok(WEST, care.mandating(world, reader=SOUTH))
    assert basis(world, SECOND.record, SOUTH, "HLEGAL") == "erased"
    assert world.refused(NORTH, w.anchoring("x", PETRA, bundle="x")) == "erasure.erased"
    assert world.refused(PETRA, beginning(PETRA)) == "erasure.erased"
    assert world.refused(PETRA, erasing("again")) == "erasure.erased"
    for code in CLASSES:
        assert tombstones.shares_erased(world.state, PETRA.id, w.compartment_of(PETRA, code), 0)
    assert basis(world, w.record_id("unknown")) == "unknown"


def test_records_under_a_hold_are_spared_and_can_be_erased_after_it_ends(world: ContractHarness) -> None:
    world.ok(NORTH, holding())
    verdict = erase(world, PETRA, erasing())
    assert (verdict.outcome, [one.holder for one in verdict.kept]) == ("partly", [NORTH.id])
    assert records.visible_record(world.state, FIRST.record) is not None
    assert records.visible_record(world.state, SECOND.record) is None
    assert not tombstones.shares_erased(world.state, PETRA.id, PLACE, 0)
    # It is kept, and not opened.
    (named,) = world.ask(SOUTH, records_=[FIRST.record]).verdicts
    assert (named.allow, named.basis) == (False, "erased")
    world.ok(NORTH, retention.LiftHold(some("hold/h")))
    assert erase(world, PETRA, erasing("rest")).outcome == "carried-out"
    assert records.visible_record(world.state, FIRST.record) is None
    found = tombstones.ERASED_PATIENTS.get(world.state, PETRA.id)
    assert found is not None
    assert [stone.erasure for stone in found.stones] == [erasure_id("rest")]


def test_a_later_hold_does_not_restore_erased_records(world: ContractHarness) -> None:
    erase(world, PETRA, erasing(compartment=PLACE, epoch=0))
    world.ok(PETRA, beginning(PETRA))
    world.ok(NORTH, holding())
    erase(world, PETRA, erasing("more", compartment=PLACE, epoch=1))
    assert records.visible_record(world.state, FIRST.record) is None
    found = tombstones.ERASED_COMPARTMENTS.get(world.state, PLACE)
    assert found is not None
    assert len(found.stones) == 2


def test_an_authoritys_hold_blocks_the_whole_erasure(world: ContractHarness) -> None:
    world.ok(WEST, holding(everything=True, basis="court-order"))
    for label, body in (("a", erasing("a")), ("b", erasing("b", compartment=PLACE, epoch=0))):
        verdict = erase(world, PETRA, body)
        assert (verdict.outcome, verdict.kept[0].basis) == ("refused", "court-order"), label
    assert basis(world, FIRST.record) == "consent"


def test_an_author_can_request_erasure_of_its_records_and_the_patient_can_contest(
    world: ContractHarness,
) -> None:
    verdict = erase(world, NORTH, erasing(records=[FIRST.record], basis="recorded-in-error"))
    assert (verdict.outcome, verdict.due_ms) == ("pending", world.time_ms + CONTEST_MS)
    assert world.events[0].subjects == [PETRA.id, erasure_id(), NORTH.id]
    assert basis(world, FIRST.record) == "consent"
    carry = erasure_types.CarryOutErasure(erasure_id())
    assert world.refused(NORTH, carry) == "erasure.contestable"
    assert world.refused(NORTH, erasure_types.AttestErasure(erasure_id())) == "erasure.not_a_holder"
    world.ok(PETRA, erasure_types.ContestErasure(erasure_id()))
    world.time_ms += CONTEST_MS
    assert world.refused(NORTH, carry) == "erasure.not_pending"


def test_the_requester_can_execute_an_uncontested_erasure(world: ContractHarness) -> None:
    erase(world, NORTH, erasing(records=[FIRST.record], basis="recorded-in-error"))
    world.time_ms += CONTEST_MS
    carry = erasure_types.CarryOutErasure(erasure_id())
    assert world.refused(SOUTH, carry) == "erasure.not_yours"
    world.ok(NORTH, carry)
    assert basis(world, FIRST.record) == "erased"


def test_a_hold_placed_during_the_contest_period_applies(world: ContractHarness) -> None:
    erase(world, NORTH, erasing(records=[FIRST.record]))
    world.ok(WEST, holding(everything=True))
    world.time_ms += CONTEST_MS
    leaf = world.ok(NORTH, erasure_types.CarryOutErasure(erasure_id()))
    assert codec.decode(leaf.results[0], ErasureVerdict, 1 << 14).outcome == "refused"


def test_erasing_already_erased_records_completes_without_attestations(world: ContractHarness) -> None:
    erase(world, NORTH, erasing(records=[FIRST.record]))
    erase(world, PETRA, erasing("own", records=[FIRST.record]))
    world.time_ms += CONTEST_MS
    world.ok(NORTH, erasure_types.CarryOutErasure(erasure_id()))
    assert [event.kind for event in world.events] == []
    known = ERASURES.get(world.state, erasure_id())
    assert known is not None
    assert (known.holders, known.complete) == ([], True)
    assert records.visible_record(world.state, SECOND.record) is not None


@pytest.mark.parametrize(
    ("who", "body"),
    [
        (SOUTH, erasing(records=[FIRST.record])),
        (SOUTH, erasing(records=[FIRST.record, SECOND.record])),
        (NORTH, erasing()),
        (NORTH, erasing(compartment=PLACE, epoch=0)),
        (PAUL, erasing()),
    ],
)
def test_unauthorised_senders_cannot_request_an_erasure(
    world: ContractHarness, who: w.Actor, body: erasure_types.RequestErasure
) -> None:
    assert world.refused(who, body) == "erasure.not_yours"


def test_a_guardian_can_erase_only_general_category_data(world: ContractHarness) -> None:
    care.with_guardians(world, PAUL)
    assert world.refused(PAUL, erasing()) == "erasure.not_yours"
    assert world.refused(PAUL, erasing(records=[BOTH.record])) == "erasure.not_yours"
    sensitive = erasing(compartment=w.compartment_of(PETRA, HIV), epoch=0)
    assert world.refused(PAUL, sensitive) == "erasure.not_yours"
    assert erase(world, PAUL, erasing(compartment=PLACE, epoch=0)).outcome == "carried-out"


@pytest.mark.parametrize(
    ("body", "code"),
    [
        (erasing(records=[FIRST.record], compartment=PLACE, epoch=0), "erasure.bad_scope"),
        (erasing(records=[FIRST.record] * 2), "erasure.bad_scope"),
        (erasing(compartment=PLACE), "erasure.bad_scope"),
        (erasing(epoch=0), "erasure.bad_scope"),
        (erasing(compartment=PLACE, epoch=1), "erasure.bad_scope"),
        (erasing(compartment=w.compartment_of(PAUL), epoch=0), "records.unknown_compartment"),
        (erasing(records=[some("nothing")]), "erasure.unknown_record"),
    ],
)
def test_invalid_erasure_scopes_are_rejected(
    world: ContractHarness, body: erasure_types.RequestErasure, code: str
) -> None:
    assert world.refused(PETRA, body) == code


def test_an_erasure_lists_the_holders_that_have_not_attested(world: ContractHarness) -> None:
    erase(world, PETRA, erasing())
    assert world.refused(WEST, erasure_types.AttestErasure(erasure_id())) == "erasure.not_a_holder"
    first = attest(world, SOUTH)
    assert (first.complete, first.missing) == (False, 1)
    known = ERASURES.get(world.state, erasure_id())
    assert known is not None
    assert (known.missing, known.complete) == ([NORTH.id], False)
    assert world.refused(SOUTH, erasure_types.AttestErasure(erasure_id())) == "erasure.attested_already"
    assert attest(world, NORTH).complete
    known = ERASURES.get(world.state, erasure_id())
    assert known is not None
    assert known.complete


def test_an_erasure_runs_before_anchors_and_access_requests_in_the_same_block(world: ContractHarness) -> None:
    late = w.anchoring("late", PETRA, bundle="late")
    block = [world.sign(NORTH, late), world.sign(SOUTH, w.asking(records_=[FIRST.record]))]
    outcome = world.block([*block, world.sign(PETRA, erasing())])
    leaves = [codec.decode(raw, ReceiptLeaf, 1 << 20) for raw in outcome.leaves]
    found = {leaf.transaction: leaf for leaf in leaves}
    assert found[block[0].id].code == "erasure.erased"
    decision = access.DECISIONS.decode(found[block[1].id].results[0])
    assert decision.verdicts[0].basis == "erased"


def test_the_epoch_limit_per_transaction_is_enforced(
    world: ContractHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(erasure, "EPOCHS_PER_TRANSACTION_MAX", 2)
    first, second, third = (
        erasing(f"e{code}", compartment=w.compartment_of(PETRA, code), epoch=0) for code in CLASSES[:3]
    )
    assert world.refused(PETRA, first, second, third) == "erasure.too_large"
    world.ok(PETRA, first, second)
    world.ok(PETRA, third)


def test_the_epoch_limit_per_erasure_is_enforced(
    world: ContractHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(erasure, "EPOCHS_PER_ERASURE_MAX", len(CLASSES) - 1)
    assert world.refused(PETRA, erasing()) == "erasure.too_large"
    assert erase(world, PETRA, erasing(compartment=PLACE, epoch=0)).outcome == "carried-out"


def test_an_erasure_with_too_many_holders_is_rejected(
    world: ContractHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(erasure, "HOLDERS_MAX", 1)
    assert world.refused(PETRA, erasing()) == "erasure.too_many_holders"


def test_an_epoch_rejects_replica_holders_beyond_the_limit(
    world: ContractHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(keepers, "KEEPERS_MAX", 1)
    world.ok(SOUTH, w.anchoring("y", PAUL, bundle="y"))
    assert world.refused(NORTH, w.anchoring("z", PAUL, bundle="z")) == "records.too_many_keepers"


def test_the_number_of_holds_is_limited(world: ContractHarness) -> None:
    for number in range(retention.HOLDS_PER_HOLDER_MAX):
        world.ok(NORTH, holding(str(number)))
    assert world.refused(NORTH, holding("more")) == "retention.too_many_holds"
    world.ok(SOUTH, holding("other"))
    world.ok(NORTH, retention.LiftHold(some("hold/0")))
    world.ok(NORTH, holding("more"))
    far = holding("far", not_after=world.time_ms + retention.HOLD_MS_MAX + 2 * w.STEP_MS)
    assert world.refused(SOUTH, far) == "retention.bad_period"


def test_an_institution_that_stores_an_emergency_summary_is_listed_as_a_holder(
    world: ContractHarness,
) -> None:
    summarising.switch_on(world)
    world.ok(SOUTH, summarising.setting_key(world))
    world.ok(PETRA, summarising.placing(world))
    assert keepers.keepers_of(world.state, PETRA.id) == [SOUTH.id]
    assert keepers.keepers_of(world.state, PAUL.id) == []
    # Of that institution alone, beside the custodian of the general class.
    assert erase(world, PETRA, erasing("one", records=[FIRST.record])).holders == [NORTH.id]
    assert SOUTH.id in erase(world, PETRA, erasing()).holders
    assert world.refused(PETRA, summarising.placing(world)) == "erasure.erased"
    assert summaries.refusal_to_open(world.state, PETRA.id) == "erasure.erased"
