"""Corrections: whose they are, which version is the newest, who is told, and that an erasure reaches all versions."""

from __future__ import annotations

import pytest

from consilium.contracts.access import access
from consilium.contracts.erasure import erasure_types
from consilium.contracts.erasure.erasure import CONTEST_MS
from consilium.contracts.erasure.erasure_types import ERASURES
from consilium.contracts.records import records
from consilium.contracts.writing import corrections
from consilium.contracts.writing.corrections import Correct, Corrected, Reading
from consilium.ledger import codec
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DORA, NORTH, PAUL, PETRA, SOUTH, ContractHarness
from tests.unit.contracts.golden_erasure_cases import erasing, erasure as erasure_id
from tests.unit.contracts.records.records_fixtures import _SHARED

FIRST, SECOND, THIRD = (w.record_id(label) for label in ("one", "two", "three"))


@pytest.fixture
def world() -> ContractHarness:
    """North recorded three things for Petra, and South may read."""
    world = _SHARED.copy()
    for label in ("one", "two", "three"):
        world.ok(NORTH, w.anchoring(label, PETRA, bundle=label))
    world.ok(PETRA, w.granting("c", SOUTH))
    return world


def read(
    world: ContractHarness, who: w.Actor, *named: bytes, compartments: tuple[bytes, ...] = ()
) -> Reading:
    signed = world.sign(who, w.asking(records_=named, compartments=compartments))
    world.block([signed])
    return Reading(signed.id, 0, 0)


def test_a_correction_notifies_the_patient_and_readers_of_the_outdated_version(
    world: ContractHarness,
) -> None:
    readings = [read(world, DORA, FIRST), read(world, SOUTH, compartments=(w.compartment_of(PETRA),))]
    world.ok(NORTH, Correct(SECOND, FIRST, [*readings, readings[0]]))
    told = [(one.kind, one.subjects) for one in world.events]
    assert told == [
        ("corrections.corrected", [PETRA.id, NORTH.id]),
        ("corrections.read_before", [DORA.id, SOUTH.id]),
        ("corrections.read_before", [SOUTH.id]),
    ]
    for event in world.events:
        assert codec.decode(event.data, Corrected, 1 << 10) == Corrected(SECOND, FIRST, PETRA.id)
    # Once more, for others: the versions stay as they are.
    world.ok(NORTH, Correct(SECOND, FIRST, readings[:1]))
    assert [one.kind for one in world.events] == ["corrections.read_before"]
    assert corrections.versions_of(world.state, FIRST) == [FIRST, SECOND]


def test_all_versions_can_be_listed_from_either_end_of_the_chain(world: ContractHarness) -> None:
    world.ok(NORTH, Correct(SECOND, FIRST, []))
    assert world.refused(NORTH, Correct(THIRD, FIRST, [])) == "corrections.outdated"
    assert world.refused(NORTH, Correct(FIRST, SECOND, [])) == "corrections.has_versions"
    assert world.refused(NORTH, Correct(THIRD, THIRD, [])) == "corrections.has_versions"
    world.ok(NORTH, Correct(THIRD, SECOND, []))
    for one in (FIRST, SECOND, THIRD):
        assert corrections.versions_of(world.state, one) == [FIRST, SECOND, THIRD]
        assert records.visible_record(world.state, one) is not None


def test_the_version_limit_lets_one_erasure_cover_all_versions(world: ContractHarness) -> None:
    last = FIRST
    for number in range(corrections.VERSIONS_MAX):
        more = w.anchoring(f"v{number}", PETRA, bundle=f"v{number}")
        world.ok(NORTH, more)
        body = Correct(more.record, last, [])
        if number == corrections.VERSIONS_MAX - 1:
            assert world.refused(NORTH, body) == "corrections.too_many"
        else:
            world.ok(NORTH, body)
        last = more.record
    world.ok(PETRA, erasing(records=[FIRST]))
    known = ERASURES.get(world.state, erasure_id("e"))
    assert known is not None
    assert len(known.records or []) == corrections.VERSIONS_MAX


def test_only_the_author_can_correct_a_record_and_only_within_one_chart(world: ContractHarness) -> None:
    world.ok(SOUTH, w.anchoring("south", PETRA, bundle="south"))
    world.ok(NORTH, w.anchoring("paul", PAUL, bundle="paul"))
    assert world.refused(SOUTH, Correct(w.record_id("south"), FIRST, [])) == "corrections.not_yours"
    assert world.refused(PETRA, Correct(SECOND, FIRST, [])) == "corrections.not_yours"
    assert world.refused(NORTH, Correct(w.record_id("paul"), FIRST, [])) == "corrections.another_patient"
    assert world.refused(NORTH, Correct(w.record_id("nil"), FIRST, [])) == "corrections.unknown_record"
    world.ok(PETRA, erasing(records=[FIRST]))
    assert world.refused(NORTH, Correct(SECOND, FIRST, [])) == "erasure.erased"


def test_a_reader_is_not_notified_about_a_record_that_it_did_not_read(world: ContractHarness) -> None:
    other, denied = read(world, SOUTH, SECOND), read(world, PAUL, FIRST)
    before = read(world, SOUTH, compartments=(w.compartment_of(PETRA),))
    world.time_ms += access.RELEASE_WINDOW_MS
    late = w.anchoring("late", PETRA, bundle="late")
    world.ok(NORTH, late)
    unknown = Reading(bytes(32), 0, 0)
    for reading in (other, denied, unknown, Reading(other.transaction, 0, 7)):
        assert world.refused(NORTH, Correct(SECOND, FIRST, [reading])) == "corrections.not_read"
    assert world.refused(NORTH, Correct(THIRD, late.record, [before])) == "corrections.not_read"


def test_erasing_one_version_of_a_record_erases_all_its_versions(world: ContractHarness) -> None:
    world.ok(NORTH, Correct(SECOND, FIRST, []))
    world.ok(PETRA, erasing(records=[SECOND]))
    assert records.visible_record(world.state, FIRST) is None
    assert records.visible_record(world.state, SECOND) is None
    assert records.visible_record(world.state, THIRD) is not None
    (told,) = [one for one in world.events if one.kind == "erasure.carried_out"]
    assert codec.decode(told.data, erasure_types.Erased, 1 << 14).records == [SECOND, FIRST]


def test_a_version_added_during_the_contest_period_is_erased_too(world: ContractHarness) -> None:
    world.ok(NORTH, erasing(records=[FIRST]))
    world.ok(NORTH, Correct(SECOND, FIRST, []))
    world.time_ms += CONTEST_MS
    world.ok(NORTH, erasure_types.CarryOutErasure(erasure_id("e")))
    assert records.visible_record(world.state, SECOND) is None


def test_an_erasure_that_exceeds_the_record_limit_with_its_versions_is_rejected(
    world: ContractHarness,
) -> None:
    """Two records of 32 versions each fill it; a third record has no place."""
    many = [w.anchoring(f"m{number}", PETRA, bundle=f"m{number}") for number in range(64)]
    for one in many:
        world.ok(NORTH, one)
    world.ok(NORTH, Correct(SECOND, FIRST, []))
    body = erasing(records=[FIRST, *(one.record for one in many[:63])])
    assert world.refused(PETRA, body) == "erasure.too_large"
