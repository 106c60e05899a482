"""A claim reaches the coverage that it means, whatever ids two servers give."""

from __future__ import annotations

from datetime import date
from typing import Any

import pytest
from msgspec.structs import replace

from consilium.applications.claims.database.store import KnownCover
from consilium.applications.claims.model import cards
from consilium.applications.claims.model.documents import ClaimDocument, Insurance
from consilium.applications.claims.model.private_data import CoverText
from consilium.applications.claims.tests.plan_fixtures import bill, cover, line
from consilium.applications.claims.workflows import coverage_match
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused

CLINIC = Wallet.create("clinic", "institution")
NUMBER, OTHER_NUMBER = "https://plan.example|4711", "https://plan.example|4712"
PAT, KIM = "https://people.example|pat", "https://people.example|kim"


def known(*names: str, patient: str = PAT, **other: Any) -> KnownCover:
    card = cards.new(bytes(16))
    said = cover(**{"names": names, "patient": (patient,), "payer": (), **other})
    text = CoverText(bytes(16), said, None, card.point)
    return KnownCover(None, card.shown.to(CLINIC, card.point), 0, text)


def asked(*coverage: str, patient: str = "Patient|77", day: date = date(2026, 3, 2)) -> ClaimDocument:
    said = bill(line("VISIT", first_day=day))
    return replace(
        said, patient=(patient,), payer=(), insurance=(Insurance(coverage=coverage, is_this=True),)
    )


def why(*arguments: Any) -> str:
    with pytest.raises(Refused) as caught:
        coverage_match.match_coverage(*arguments)
    return str(caught.value)


def test_a_globally_unique_identifier_is_enough_to_match_a_coverage() -> None:
    found = known("Coverage|1", NUMBER)
    assert coverage_match.match_coverage([found], (), asked("Coverage|9", NUMBER)) is found


def test_a_local_id_matches_only_with_the_same_patient_or_an_explicit_link() -> None:
    """Two servers have a Coverage/1 each. The patient's own name tells them apart, if the clinic has it."""
    pat, kim = known("Coverage|1"), known("Coverage|1", patient=KIM)
    assert "another person" in why([pat, kim], (), asked("Coverage|1"))
    assert coverage_match.match_coverage([pat, kim], (), asked("Coverage|1", patient=PAT)) is pat
    assert coverage_match.match_coverage([pat, kim], {kim.view.look}, asked("Coverage|1")) is kim
    assert "another person" in why([pat], {pat.view.look}, asked("Coverage|1", patient=KIM))


def test_the_coverage_in_force_on_the_service_date_is_chosen() -> None:
    old = known(NUMBER, first_day=date(2025, 1, 1), last_day=date(2026, 3, 31))
    new = known(NUMBER, first_day=date(2026, 4, 1), last_day=None)
    for day, expected in ((date(2026, 3, 31), old), (date(2026, 4, 1), new)):
        for order in ([old, new], [new, old]):
            assert coverage_match.match_coverage(order, (), asked(NUMBER, day=day)) is expected


def test_the_error_for_an_unregistered_card_quotes_the_claims_identifier() -> None:
    assert OTHER_NUMBER in why([], (), asked(OTHER_NUMBER))
