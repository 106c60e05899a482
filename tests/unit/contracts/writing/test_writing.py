"""What is written without a reason: who decides on it, how it is counted, and how it is stopped."""

from __future__ import annotations

from consilium.contracts.records import records
from consilium.contracts.writing import writing
from consilium.ledger.validators import Validator, ValidatorSet
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DORA, NORTH, PETRA, SOUTH, WEST, ContractHarness
from tests.unit.contracts.golden_writing_cases import CONFIRM, HIDE, STRANGE, ordering
from tests.unit.contracts.records.records_fixtures import _SHARED


def counted(world: ContractHarness) -> tuple[int, int, int]:
    known = writing.unfounded_of(world.state, SOUTH.id, world.time_ms)
    return known.written, known.confirmed, known.hidden


def test_a_hidden_bundle_stays_readable_and_can_be_confirmed() -> None:
    world = _SHARED.copy()
    world.ok(SOUTH, STRANGE)
    known = records.visible_record(world.state, STRANGE.record)
    assert known is not None
    for body, expected in ((HIDE, (1, 0, 1)), (CONFIRM, (1, 1, 0)), (HIDE, (1, 0, 1))):
        world.ok(PETRA, body)
        assert counted(world) == expected
        assert records.visible_record(world.state, STRANGE.record) == known
        written = writing.WRITTEN.get(world.state, known.author, known.bundle)
        assert written is not None
        assert (written.is_confirmed, written.is_hidden) == (body is CONFIRM, body is HIDE)


def test_the_author_is_notified_when_its_unconfirmed_bundle_is_hidden() -> None:
    world = _SHARED.copy()
    world.ok(SOUTH, STRANGE)
    (told,) = [one for one in world.events if one.kind == "writing.unfounded"]
    assert told.subjects == [PETRA.id, SOUTH.id]
    world.ok(NORTH, HIDE)
    (told,) = world.events
    assert (told.kind, told.subjects) == ("writing.hidden", [PETRA.id, SOUTH.id, NORTH.id])


def test_bundles_from_an_earlier_period_do_not_affect_the_unconfirmed_write_counts() -> None:
    world = _SHARED.copy()
    world.ok(SOUTH, STRANGE)
    world.time_ms += writing.COUNTED_MS
    world.ok(SOUTH, w.anchoring("later", PETRA, bundle="later"))
    assert counted(world) == (1, 0, 0)
    world.ok(PETRA, HIDE)
    assert counted(world) == (1, 0, 0)


def test_a_quorum_can_temporarily_ban_an_institutions_unjustified_writes_only() -> None:
    world = _SHARED.copy()
    world.validators = ValidatorSet(
        sorted((Validator(one.key.public, one.id) for one in (NORTH, SOUTH, WEST)), key=lambda one: one.key)
    )
    world.ok(NORTH, writing.Stop(SOUTH.id))
    assert world.refused(NORTH, writing.Stop(SOUTH.id)) == "writing.decided_already"
    world.ok(SOUTH, STRANGE)
    world.ok(WEST, writing.Stop(SOUTH.id))
    world.ok(SOUTH, writing.Stop(SOUTH.id))
    more = w.anchoring("more", PETRA, bundle="more")
    assert world.refused(SOUTH, more) == world.refused(DORA, more) == "writing.stopped"
    world.ok(NORTH, ordering())
    world.ok(DORA, more)
    world.time_ms += writing.STOPPED_MS
    world.ok(SOUTH, w.anchoring("after", PETRA, bundle="after"))
