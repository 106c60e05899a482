"""Consents in sentences, and back and forth as files."""

from __future__ import annotations

import pytest
from hypothesis import given, strategies as st

from consilium.client.crypto.envelope import reference_tag
from consilium.contracts.access.consent import Provision
from consilium.contracts.kernel.classes import CLASSES, GENERAL, PSYCHIATRY
from consilium.contracts.kernel.conditions import Condition
from consilium.contracts.kernel.purposes import PURPOSES
from consilium.gateway.protocols.consent.description import purpose_words, sentences
from consilium.gateway.protocols.consent.fhir_export import write_consent
from consilium.ingest.consent.fhir_import import ConsentRefused, Draft, read_consent
from consilium.ledger.codec import UINT_MAX
from tests.support.tables import for_each
from tests.unit.gateway.protocols.consent.ihe_pcf import KNOWN, MAP, MOTHER, NOW_MS, PATIENT

LEE = KNOWN.parties["Practitioner/ex-practitioner"]
DAY_MS = 86_400_000
NEW_YEAR_MS = 1_798_761_600_000
"""2027-01-01."""


def rule(**changes: object) -> Provision:
    values = {
        "depth": 0,
        "effect": "permit",
        "actors": [LEE],
        "purposes": ["TREAT"],
        "compartments": [MAP.compartment(GENERAL)],
        "not_before": NEW_YEAR_MS - 31 * DAY_MS,
        "not_after": NEW_YEAR_MS,
        "conditional": False,
    }
    return Provision(**{**values, **changes})


def said(
    *provisions: Provision, conditions: tuple[Condition, ...] = (), performer: bytes = PATIENT
) -> list[str]:
    tags = {reference_tag("Practitioner/7"): "Practitioner/7"}
    return sentences(Draft(PATIENT, performer, provisions, conditions), MAP, tags)


def test_a_permit_is_described_in_one_sentence() -> None:
    assert said(rule()) == [
        f"{LEE.hex()} may read your general records, and no sensitive ones, for treatment, from 2026-12-01 until the "
        "end of 2026-12-31."
    ]
    (told,) = said(rule(compartments=None, not_after=UINT_MAX, not_before=0, actors=None), performer=MOTHER)
    assert told == (
        f"everybody may read all {PATIENT.hex()}'s records, the sensitive ones too, for treatment, without end, until "
        "it is revoked."
    )


def test_a_nested_denial_is_described_as_a_complete_exception() -> None:
    first, second = said(rule(), rule(depth=1, effect="deny", actors=None, purposes=None, compartments=None))
    assert "may read" in first
    assert second.startswith("But, as an exception: nobody may read all your records")
    assert "for any purpose" in second


def test_every_condition_appears_in_the_description() -> None:
    condition = Condition(
        0,
        resource_types=["Condition", "Observation"],
        authors=[reference_tag("Practitioner/7")],
        labels=["ETHUD"],
        level_max=3,
        period_start_ms=0,
        period_end_ms=NEW_YEAR_MS,
    )
    (told,) = said(rule(conditional=True), conditions=(condition,))
    for words in (
        *("of the type Condition or Observation", "written by Practitioner/7", "label ETHUD", "(N) or lower"),
        *("from 1970-01-01 on", "no later than the end of 2026-12-31"),
    ):
        assert words in told


@for_each("code", PURPOSES)
def test_every_purpose_has_a_plain_description(code: str) -> None:
    assert " " in purpose_words(code) or purpose_words(code).islower()


IDS = st.sampled_from(sorted(KNOWN.parties.values()))
TIMES = st.integers(0, 4_000_000_000_000)
TAGS = st.none() | st.lists(st.binary(min_size=16, max_size=16), min_size=1, max_size=3, unique=True)


@st.composite
def drafts(draw: st.DrawFn) -> Draft:
    provisions, conditions = [], []
    for place in range(draw(st.integers(1, 3))):
        start, end = sorted(
            draw(st.tuples(TIMES, TIMES | st.just(UINT_MAX)).filter(lambda two: two[0] != two[1]))
        )
        levels = st.none() | st.integers(0, 5)
        condition = Condition(
            place,
            resource_types=draw(st.none() | st.just(["Observation"])),
            instances=draw(TAGS),
            authors=draw(st.none() | TAGS),
            related=draw(st.none() | TAGS),
            institutions=draw(st.none() | TAGS),
            labels=draw(st.none() | st.just(["ETHUD"])),
            level_min=draw(levels),
            level_max=draw(levels),
            period_start_ms=draw(st.none() | st.integers(-10_000_000_000, 0)),
            period_end_ms=draw(st.none() | st.integers(1, 4_000_000_000_000)),
        )
        is_conditional = draw(st.booleans()) and condition != Condition(place)
        conditions += [condition] if is_conditional else []
        codes = draw(st.none() | st.lists(st.sampled_from(CLASSES), min_size=1, max_size=3, unique=True))
        provisions.append(
            rule(
                depth=0 if place == 0 else 1,
                effect=draw(st.sampled_from(["permit", "deny"])),
                actors=draw(st.none() | st.lists(IDS, min_size=1, max_size=3, unique=True)),
                purposes=draw(st.lists(st.sampled_from(PURPOSES), min_size=1, max_size=3, unique=True)),
                compartments=None if codes is None else sorted(MAP.compartment(code) for code in codes),
                not_before=start,
                not_after=end,
                conditional=is_conditional,
            )
        )
    return Draft(PATIENT, PATIENT, tuple(provisions), tuple(conditions))


@pytest.mark.extended
@pytest.mark.integration
@given(drafts())
def test_any_draft_can_be_described_and_round_trips_if_it_can_be_exported(draft: Draft) -> None:
    assert len(sentences(draft, MAP)) == len(draft.provisions)
    try:
        written = write_consent(draft, KNOWN, NOW_MS)
    except ConsentRefused:
        return
    again = read_consent(written, KNOWN, 0)
    assert (again.provisions, again.conditions) == (draft.provisions, draft.conditions)


@given(st.integers(0, 4_000_000_000_000), st.integers(1, 4_000_000_000_000) | st.just(UINT_MAX))
def test_simple_consents_always_round_trip_through_fhir(start: int, length: int) -> None:
    end = min(start + length, UINT_MAX)
    for compartments in (None, [MAP.compartment(GENERAL)], [MAP.compartment(PSYCHIATRY)]):
        draft = Draft(
            PATIENT, PATIENT, (rule(not_before=start, not_after=end, compartments=compartments),), ()
        )
        assert read_consent(write_consent(draft, KNOWN, NOW_MS), KNOWN, 0).provisions == draft.provisions
