"""The order of reasons, against a twin that keeps everything that ever was and searches it."""

from __future__ import annotations

from dataclasses import dataclass, field

import pytest
from hypothesis import given, settings, strategies as st

from consilium.contracts.access import emergency, treatment
from consilium.contracts.people import representation
from consilium.contracts.writing import reasons, writing
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DAY_MS, DORA, NORTH, PAUL, PETRA, SOUTH, ContractHarness
from tests.unit.contracts import care
from tests.unit.contracts.golden_writing_cases import ordering
from tests.unit.contracts.records.records_fixtures import _SHARED

YEAR_MS = 365 * DAY_MS


@dataclass
class Treated:
    """A relationship, as the twin remembers it."""

    id: bytes
    until_ms: int


@dataclass
class Twin:
    """All that ever tied South to Petra, and which of it is a reason."""

    treated: list[Treated] = field(default_factory=list)
    glasses: list[tuple[int, bytes]] = field(default_factory=list)
    orders: list[tuple[bool, int, bytes]] = field(default_factory=list)
    leases: list[int] = field(default_factory=list)

    def reason(self, now: int) -> tuple[str, bytes | None]:
        by_patient = self._order(now, by_patient=True)
        if by_patient is not None:
            return "patient", by_patient
        if self.leases and now < self.leases[-1]:
            return "representative", PETRA.id
        last = max(((one.until_ms, one.id) for one in self.treated), default=(0, b""))
        if now < last[0] + YEAR_MS and last[1]:
            return "treatment", last[1]
        by_others = self._order(now, by_patient=False)
        if by_others is not None:
            return "order", by_others
        if self.glasses and now < self.glasses[-1][0] + YEAR_MS:
            return "emergency", self.glasses[-1][1]
        return "none", None

    def _order(self, now: int, *, by_patient: bool) -> bytes | None:
        standing = [one for one in self.orders if one[0] == by_patient and now < one[1]]
        return max(standing, key=lambda one: one[1])[2] if standing else None


STEPS = st.lists(
    st.tuples(
        st.sampled_from(("attest", "end", "declare", "invite", "order", "appoint", "wait", "wait")),
        st.integers(0, 400),
    ),
    max_size=24,
)


@pytest.mark.integration
@settings(max_examples=150)
@given(STEPS)
def test_the_first_applicable_basis_for_writing_is_used(steps: list[tuple[str, int]]) -> None:
    world, twin = care.with_licence(_SHARED.copy()), Twin()
    for number, (what, days) in enumerate(steps):
        _step(world, twin, str(number), what, days)
        body = w.anchoring(f"r{number}", PETRA, bundle=f"b{number}")
        world.ok(SOUTH, body)
        written = writing.WRITTEN.get(world.state, SOUTH.id, body.bundle)
        assert written is not None
        assert (written.reason, written.ground) == twin.reason(world.time_ms)


def _step(world: ContractHarness, twin: Twin, label: str, what: str, days: int) -> None:
    """One thing happens, to both; what the ledger refuses did not happen."""
    match what:
        case "wait":
            world.time_ms += days * DAY_MS
        case "attest":
            attested = care.attesting(world, label, lasts_ms=(days % 30 + 1) * DAY_MS)
            if world.leaf(SOUTH, attested).code == "ok":
                twin.treated.append(Treated(attested.relationship, attested.not_after))
        case "end" if twin.treated:
            ended = twin.treated[days % len(twin.treated)]
            if world.leaf(PETRA, treatment.EndTreatment(ended.id)).code == "ok":
                ended.until_ms = min(ended.until_ms, world.time_ms)
        case "declare":
            declared = care.declaring(world, label)
            if world.leaf(DORA, declared).code == "ok":
                twin.glasses.append((world.time_ms, declared.glass))
        case "invite" | "order":
            order = ordering(label, not_after=world.time_ms + (days + 1) * DAY_MS)
            if world.leaf(PETRA if what == "invite" else NORTH, order).code == "ok":
                twin.orders.append((what == "invite", order.not_after, order.order))
        case "appoint":
            changes = representation.account_of(world.state, PETRA.id).changes
            lease = care.appointing(
                SOUTH, capacity="delegate", not_after=world.time_ms + (days + 1) * DAY_MS, changes=changes
            )
            if world.leaf(PETRA, lease).code == "ok":
                twin.leases.append(lease.not_after)


def test_enrolling_a_patient_is_a_basis_for_writing_for_one_year() -> None:
    """As a hospital has with a newborn whose parents took the account over."""
    world = _SHARED.copy()
    world.ok(PETRA, care.taking_over(world))
    assert reasons.reason_of(world.state, NORTH.id, PETRA.id, world.time_ms) == ("birth", PETRA.id)
    assert reasons.reason_of(world.state, SOUTH.id, PETRA.id, world.time_ms) == reasons.NO_REASON
    assert reasons.reason_of(world.state, NORTH.id, PETRA.id, world.time_ms + YEAR_MS) == reasons.NO_REASON


def test_a_past_emergency_still_entitles_its_institution_to_write_to_the_chart() -> None:
    world = care.with_licence(_SHARED.copy())
    world.ok(DORA, care.declaring(world), emergency.Close(care.glass()))
    world.time_ms += 300 * DAY_MS
    assert reasons.reason_of(world.state, SOUTH.id, PETRA.id, world.time_ms).kind == "emergency"


def test_an_order_based_on_another_order_cannot_outlast_it() -> None:
    world = _SHARED.copy()
    world.ok(NORTH, ordering())
    world.ok(DORA, ordering("on", author=NORTH))
    longer = ordering("longer", author=NORTH, not_after=w.START_MS + 31 * DAY_MS)
    assert world.refused(DORA, longer) == "writing.bad_period"
    world.time_ms += 40 * DAY_MS
    late = ordering("late", author=NORTH, not_after=world.time_ms + DAY_MS)
    assert world.refused(DORA, late) == "writing.no_reason"


def test_another_patient_cannot_authorise_writing_to_a_chart() -> None:
    assert _SHARED.copy().refused(PAUL, ordering()) == "writing.no_reason"


@pytest.mark.parametrize("count", [2, 3])
def test_the_authors_right_to_write_is_determined_when_the_bundle_is_complete(count: int) -> None:
    world = _SHARED.copy()
    world.ok(SOUTH, *(w.anchoring(f"r{n}", PETRA, position=n, count=count) for n in range(count - 1)))
    assert writing.WRITTEN.get(world.state, SOUTH.id, w.some("bundle/b")) is None
    world.ok(PETRA, ordering())
    world.ok(SOUTH, w.anchoring("last", PETRA, position=count - 1, count=count))
    written = writing.WRITTEN.get(world.state, SOUTH.id, w.some("bundle/b"))
    assert written is not None
    assert written.reason == "patient"
