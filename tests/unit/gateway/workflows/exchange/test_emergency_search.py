"""How the providers' answers to an emergency search become one person, and what a card may say."""

from datetime import date

import pytest

from consilium.client.discovery.queries import Candidate, EmergencyAnswer
from consilium.formats.person_matching.discovery import Demographics, NationalNumber, PersonName
from consilium.gateway.workflows.exchange.emergency_routes import Card, demographics_of
from consilium.gateway.workflows.exchange.emergency_search import grouped
from consilium.ledger.errors import Refused


def candidate(number, account_byte):
    numbers = (NationalNumber("us-ssn", number[-4:]),)
    demographics = Demographics((PersonName("Ruth", "Abernathy"),), "1944-03-17", numbers=numbers)
    return Candidate([bytes([account_byte]) * 16], demographics)


def certain(*candidates):
    return {bytes([index]): EmergencyAnswer("certain", [one]) for index, one in enumerate(candidates)}


def test_certain_answers_form_one_person_and_a_silent_provider_is_named():
    candidates = [candidate("536228143", 1), candidate("536228143", 2)]
    found = grouped(certain(*candidates) | {b"down": Refused("institutions.unreached")})
    assert (found.certain, found.doubtful, found.unanswered) == (candidates, [], [b"down"])


def test_a_veto_between_two_certain_answers_makes_both_doubtful():
    candidates = [candidate("536228143", 1), candidate("412907765", 2)]
    found = grouped(certain(*candidates))
    assert (found.certain, found.doubtful) == ([], candidates)


def test_one_accounts_refusal_of_emergency_access_hides_the_others():
    found = grouped(certain(candidate("536228143", 1), Candidate([], Demographics())))
    assert (found.certain, found.doubtful, found.is_refused) == ([], [], True)


@pytest.mark.parametrize("number", ["536-22-8143", " 536 22 8143", "us-ssn: 536228143"])
def test_a_cards_number_may_be_written_in_the_usual_ways(number):
    card = Card("Ruth", "Abernathy", date(1944, 3, 17), number=number)
    assert [one.text for one in demographics_of(card).numbers] == ["536228143"]


@pytest.mark.parametrize(
    ("card", "code"),
    [
        (Card(" ", "", date(1944, 3, 17)), "gateway.bad_request"),
        (Card("Ruth", "Abernathy", date(1944, 3, 17), number="000-00-0000"), "patients.bad_number"),
    ],
)
def test_a_card_without_a_name_or_with_a_placeholder_is_refused(card, code):
    with pytest.raises(Refused) as caught:
        demographics_of(card)
    assert caught.value.code == code
