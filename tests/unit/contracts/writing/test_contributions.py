"""Only the patient and their representatives add patient-supplied records, and no institution can imitate the mark."""

import pytest

from consilium.contracts.erasure.erasure_types import ERASURES, RequestErasure
from consilium.contracts.records import records
from consilium.contracts.writing import writing
from consilium.contracts.writing.contributions import is_patient_supplied
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DORA, NORTH, PAUL, PETRA, SOUTH
from tests.unit.contracts import care
from tests.unit.contracts.golden_writing_cases import contributing, ordering
from tests.unit.contracts.records.records_fixtures import _SHARED


def written(world, body):
    record = records.visible_record(world.state, body.record)
    return record.author, writing.WRITTEN.get(world.state, record.author, record.bundle)


@pytest.mark.parametrize("sender", [PETRA, PAUL], ids=["patient", "representative"])
def test_the_author_of_a_patient_supplied_record_is_the_patient_whoever_sends_it(sender):
    world, body = _SHARED.copy(), contributing()
    world.ok(PETRA, care.appointing(PAUL))
    world.ok(sender, body)
    author, basis = written(world, body)
    assert (author, basis.practitioner) == (PETRA.id, None if sender is PETRA else PAUL.id)
    assert is_patient_supplied(basis)
    assert basis.is_confirmed
    assert world.refused(sender, body) == "records.id_taken"


@pytest.mark.parametrize("sender", [PAUL, NORTH, SOUTH, DORA])
def test_other_senders_cannot_add_a_patient_supplied_record(sender):
    assert _SHARED.copy().refused(sender, contributing()) == "records.cannot_contribute"


def test_a_record_that_an_institution_wrote_at_the_patients_request_is_not_patient_supplied():
    world, body = _SHARED.copy(), w.anchoring("ordered", PETRA)
    world.ok(PETRA, ordering())
    world.ok(SOUTH, body)
    _, basis = written(world, body)
    assert basis.reason == "patient"
    assert not is_patient_supplied(basis)


@pytest.mark.parametrize("is_whole", [False, True])
def test_an_erasure_does_not_wait_for_the_patient_to_attest(is_whole):
    world, body, erasure = _SHARED.copy(), contributing(classes=(1, 2)), w.some("erasure")
    world.ok(PETRA, body)
    named = None if is_whole else [body.record]
    fields = {"records": named, "compartment": None, "epoch": None, "basis": "consent-withdrawn"}
    world.ok(PETRA, RequestErasure(erasure=erasure, patient=PETRA.id, **fields))
    holders = ERASURES.get(world.state, erasure).holders
    assert holders
    assert PETRA.id not in holders
    assert records.visible_record(world.state, body.record) is None
    if is_whole:
        assert world.refused(PETRA, contributing("late")) == "erasure.erased"
