"""What linking does to a decision, against a slow twin that asks the decision table itself, question by question.

A reader who could read an account before it was linked still can; what is denied on the other account is denied here,
unless something was open here that touches it; and linking opens nothing.
"""

from __future__ import annotations

from collections.abc import Sequence

import pytest
from hypothesis import given, settings, strategies as st

from consilium.client.linking import denials
from consilium.client.linking.denials import AccessRegion
from consilium.contracts.access import decision
from consilium.contracts.access.consent import DENY, EVERYBODY, PERMIT, Consent, Provision
from consilium.contracts.access.facts import Facts
from consilium.contracts.access.treatment import Relationship
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.purposes import with_ancestors

pytestmark = pytest.mark.integration

ADA = b"A" * 16
NORTH, SOUTH, LEE, KIM, TEAM = (
    name.encode().ljust(16, b".") for name in ("north", "south", "lee", "kim", "team")
)
EMPLOYERS = {LEE: NORTH, KIM: SOUTH}
PARTIES = {
    NORTH: (NORTH, EVERYBODY),
    SOUTH: (SOUTH, EVERYBODY),
    LEE: (LEE, NORTH, TEAM, EVERYBODY),
    KIM: (KIM, SOUTH, EVERYBODY),
}
PLACES = (b"G" * 16, b"H" * 16, b"P" * 16)
"""The first is the general one. Both accounts' compartments have the same names here."""
PURPOSES = ("TREAT", "ETREAT", "HOPERAT", "PATADMIN", "HRESCH")
NOW = 10 * DAY_MS
TIMES = tuple(NOW + DAY_MS * days for days in range(5))


def touches(one: bytes, other: bytes) -> bool:
    """Whether any reader of this small world is meant by both, or could be: anybody may join a team."""
    if TEAM in (one, other):
        return True
    return any(one in parties and other in parties for parties in PARTIES.values())


def places(named: Sequence[bytes] | None) -> frozenset[bytes]:
    return frozenset(PLACES if named is None else named)


def consent(*provisions: Provision) -> Consent:
    return Consent(ADA, list(provisions), None, None, False, ADA, 0, None, 0, None)


@st.composite
def provision(draw: st.DrawFn, depth: int) -> Provision:
    effect = draw(st.sampled_from((DENY, PERMIT)))
    actors = draw(
        st.none() | st.lists(st.sampled_from((*PARTIES, TEAM)), min_size=1, max_size=2, unique=True)
    )
    purposes = draw(st.lists(st.sampled_from(PURPOSES), min_size=1, max_size=2, unique=True))
    start = draw(st.integers(0, 3))
    return Provision(
        depth,
        effect,
        actors,
        None if effect == DENY and draw(st.booleans()) else purposes,
        draw(st.none() | st.lists(st.sampled_from(PLACES), min_size=1, max_size=2, unique=True)),
        NOW + DAY_MS * start,
        NOW + DAY_MS * draw(st.integers(start + 1, 5)),
        False,
    )


consents = st.lists(
    st.tuples(provision(0), st.lists(provision(1), max_size=2)).map(lambda two: consent(two[0], *two[1])),
    max_size=3,
)


def facts(reader: bytes, given_: Sequence[Consent], treated_by: bytes | None) -> Facts:
    relationship = Relationship(ADA, treated_by or NORTH, None, NOW, NOW + 2 * DAY_MS, None, None)
    is_treating = treated_by is not None and treated_by in PARTIES[reader]
    return Facts(
        ADA,
        reader,
        True,
        parties=PARTIES[reader],
        consents=tuple((bytes([place]) * 16, one) for place, one in enumerate(given_)),
        relationships=((b"R" * 16, relationship),) if is_treating else (),
        policy_purposes=("TREAT",),
    )


def question(of: Facts, place: bytes, purpose: str, time_ms: int) -> decision.Question:
    return decision.Question(of, place, place == PLACES[0], purpose, time_ms)


def openings(here: Sequence[Consent], treated_by: bytes | None) -> list[AccessRegion]:
    found = [box for one in here for box in denials.permitted(one, places)]
    if treated_by is not None:
        found.append(
            AccessRegion(
                treated_by, denials.covered(("TREAT",)), frozenset(PLACES[:1]), NOW, NOW + 2 * DAY_MS
            )
        )
    return found


def copied(there: Sequence[Consent], open_here: Sequence[AccessRegion]) -> list[Consent]:
    boxes = [
        left
        for one in there
        for box in denials.denied(one, places, touches)
        for left in denials.subtract_regions(box, open_here, touches)
    ]
    return [consent(*rules) for rules in denials.provisions(boxes, frozenset(PLACES), NOW)]


def is_touched(
    there: Consent, open_here: Sequence[AccessRegion], reader: bytes, place: bytes, purpose: str, now: int
) -> bool:
    """The slow twin of what is left out: whether anything is open, here or by an exception there, to anybody whom the
    denial that the reader meets could mean, for the purpose or one below it."""
    exceptions = list(denials.permitted(there, places))
    actors = {actor for one in there.provisions if one.effect == DENY for actor in one.actors or [EVERYBODY]}
    return any(
        place in box.compartments
        and box.start_ms <= now < box.end_ms
        and any(purpose in with_ancestors(one) for one in box.purposes)
        and any(touches(box.actor, actor) for actor in actors if actor in PARTIES[reader])
        for box in (*open_here, *exceptions)
    )


@pytest.mark.parametrize("examples", [50, pytest.param(150, marks=pytest.mark.soak)])
@pytest.mark.extended
def test_copied_denials_apply_without_removing_existing_access(examples: int) -> None:
    check = given(consents, consents, st.sampled_from((None, NORTH, SOUTH)))(check_copied_denials)
    settings(max_examples=examples)(check)()


def check_copied_denials(here: list[Consent], there: list[Consent], treated_by: bytes | None) -> None:
    open_here = openings(here, treated_by)
    copies = copied(there, open_here)
    for reader in PARTIES:
        alone, linked = facts(reader, here, treated_by), facts(reader, [*here, *copies], treated_by)
        other = facts(reader, there, None)
        for place in PLACES:
            for purpose in PURPOSES:
                for now in TIMES:
                    before = decision.decide(question(alone, place, purpose, now))
                    after = decision.decide(question(linked, place, purpose, now))
                    assert after.allow == before.allow
                    for one in there:
                        asked = question(other, place, purpose, now)
                        if decision.opinion_of(one, asked).denies and not is_touched(
                            one, open_here, reader, place, purpose, now
                        ):
                            assert after.basis == "denied"


@pytest.mark.parametrize("examples", [40, pytest.param(100, marks=pytest.mark.soak)])
def test_a_denial_made_after_linking_applies_fully_to_the_other_account(examples: int) -> None:
    settings(max_examples=examples)(given(consents, consents)(check_later_denials))()


def check_later_denials(here: list[Consent], there: list[Consent]) -> None:
    """Unless the denial itself has exceptions, whoever it shuts out there is shut out here."""
    copies = copied(there, [])
    for reader in PARTIES:
        linked, other = facts(reader, [*here, *copies], None), facts(reader, there, None)
        for place in PLACES:
            for purpose in PURPOSES:
                for now in TIMES:
                    for one in there:
                        denies = decision.opinion_of(one, question(other, place, purpose, now)).denies
                        if denies and not is_touched(one, [], reader, place, purpose, now):
                            assert decision.decide(question(linked, place, purpose, now)).basis == "denied"


def deny(actor: bytes | None, start: int, end: int, *purposes: str) -> Provision:
    actors = None if actor is None else [actor]
    return Provision(0, DENY, actors, list(purposes) or None, None, start, end, False)


def test_copied_denial_times_are_rounded_to_whole_days() -> None:
    """Two accounts with a denial until the same millisecond would be known to belong together."""
    (rules,) = denials.provisions(
        denials.denied(consent(deny(NORTH, NOW + 5, NOW + DAY_MS + 7)), places, touches),
        frozenset(PLACES),
        NOW,
    )
    assert [(one.not_before, one.not_after) for one in rules] == [(NOW, NOW + 2 * DAY_MS)]
    (forever,) = denials.denied(consent(deny(NORTH, 0, 2**63 - 1)), places, touches)
    assert forever.end_ms == 2**63 - 1


def test_subtracting_a_permit_removes_only_its_own_region() -> None:
    box = AccessRegion(NORTH, denials.EVERY_PURPOSE, frozenset(PLACES), 0, 100)
    permit = AccessRegion(LEE, denials.covered(("ETREAT",)), frozenset(PLACES[:1]), 20, 50)
    left = denials.subtract_regions(box, [permit], touches)
    assert [(one.start_ms, one.end_ms) for one in left if one.compartments == frozenset(PLACES)] == [
        (0, 20),
        (50, 100),
    ]
    (gap,) = [one for one in left if one.compartments == frozenset(PLACES[:1])]
    assert (gap.start_ms, gap.end_ms) == (20, 50)
    # Nobody can be denied treatment and be let in for emergencies.
    assert denials.EVERY_PURPOSE - gap.purposes == {"TREAT", "ETREAT", "BTG", "ERTREAT"}


@pytest.mark.parametrize("count", [1, 8, 9, 30])
def test_many_provisions_are_split_into_several_consents(count: int) -> None:
    boxes = [
        AccessRegion(NORTH, denials.covered(("TREAT",)), frozenset(PLACES[:1]), 2 * n, 2 * n + 1)
        for n in range(count)
    ]
    found = denials.provisions(boxes, frozenset(PLACES), 0)
    assert [len(one) for one in found] == [min(8, count - start) for start in range(0, count, 8)]
    assert all([rule.depth for rule in one] == [0] + [1] * (len(one) - 1) for one in found)
