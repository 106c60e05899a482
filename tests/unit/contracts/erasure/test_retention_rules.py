"""A retention rule appears in every erasure of a whole patient, and spares no record."""

import pytest

from consilium.contracts.erasure import retention_rules
from consilium.contracts.erasure.erasure_types import (
    HOLDERS_MAX,
    RETENTION_RULES_MAX,
    ErasureVerdict,
    KeptBack,
)
from consilium.contracts.erasure.retention import HOLDS_PER_PATIENT_MAX
from consilium.contracts.erasure.retention_rules import DeclareRetention, retained_by, rule_id
from consilium.contracts.records import records, tombstones
from consilium.ledger import codec
from consilium.ledger.execution import RESULT_BYTES_MAX
from consilium.testkit import contracts as w
from consilium.testkit.contracts import NORTH, PAUL, PETRA, SOUTH, ContractHarness
from tests.unit.contracts.erasure.erasure_fixtures import FIRST, erase
from tests.unit.contracts.golden_erasure_cases import erasing, holding


def rule(application="claims", days=10):
    return DeclareRetention(application, "legal-obligation", days * w.DAY_MS)


@pytest.fixture
def world():
    world = ContractHarness().populate()
    world.ok(NORTH, FIRST)
    world.ok(NORTH, rule())
    return world


def test_a_whole_patient_erasure_lists_the_retention_rule_but_spares_no_record(world):
    for patient, label in ((PETRA, "a"), (PAUL, "b")):
        verdict = erase(world, patient, erasing(label, patient=patient))
        end_ms = verdict.due_ms + 10 * w.DAY_MS
        assert verdict.outcome == "partly"
        assert verdict.kept == [KeptBack(None, rule_id("claims"), NORTH.id, "legal-obligation", end_ms)]
        assert retained_by(world.state, NORTH.id, patient.id) == {rule_id("claims"): end_ms}
        assert retained_by(world.state, SOUTH.id, patient.id) == {}
        assert tombstones.nobody_spared(tombstones.ERASED_PATIENTS.get(world.state, patient.id))
    assert records.is_erased(world.state, records.RECORDS.get(world.state, FIRST.record))


def test_a_retention_rule_does_not_apply_to_erasures_of_single_records(world):
    assert erase(world, PETRA, erasing(records=[FIRST.record])).kept == []


def test_withdrawing_a_retention_rule_affects_only_later_erasures(world):
    erase(world, PETRA, erasing("a"))
    world.ok(NORTH, rule(days=0))
    assert erase(world, PAUL, erasing("b", patient=PAUL)).outcome == "carried-out"
    assert retained_by(world.state, NORTH.id, PETRA.id).keys() == {rule_id("claims")}


def test_a_retention_period_does_not_start_while_the_institution_has_a_hold(world):
    world.ok(NORTH, holding())
    erase(world, PETRA, erasing())
    assert retained_by(world.state, NORTH.id, PETRA.id) == {}


def test_an_institution_has_a_limited_number_of_rules_and_can_replace_them(world):
    for number in range(1, retention_rules.RULES_PER_HOLDER_MAX):
        world.ok(NORTH, rule(f"other{number}"))
    assert world.refused(NORTH, rule("excess")) == "retention.too_many_rules"
    world.ok(NORTH, rule(days=20))
    assert retention_rules.rules_in(world.state)[-1].period_ms == 20 * w.DAY_MS


def test_the_largest_erasure_outcome_fits_the_operation_result_limit():
    kept = [KeptBack(None, bytes(16), bytes(16), "legal-obligation", 2**60)]
    kept *= HOLDS_PER_PATIENT_MAX + RETENTION_RULES_MAX
    verdict = ErasureVerdict(bytes(16), "partly", 2**60, kept, [bytes(16)] * HOLDERS_MAX)
    assert codec.decode(codec.encode(verdict), ErasureVerdict, RESULT_BYTES_MAX) == verdict
