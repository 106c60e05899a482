"""The desk's routes: a patient's choice, her answers about a doubtful match, and the chart's summary."""

# ruff: noqa: F811
import json
from unittest import mock

import pytest
from msgspec.structs import replace
from nacl.utils import random

from consilium.client.operations.consent import sharing
from consilium.contracts.access.consent import CONSENTS
from consilium.contracts.people.choices import Choice
from consilium.database.exchange import registrations
from consilium.database.exchange.registrations import RECEPTION, SearchResult, Source
from consilium.formats.person_matching.discovery import Demographics, NationalNumber
from consilium.gateway.workflows.exchange import reception_permits
from consilium.ledger.errors import Refused
from tests.unit.gateway.protocols.writes.desk import person
from tests.unit.gateway.workflows.exchange.reception_fixtures import (  # noqa: F401
    add_match,
    clinic,
    clinic_before_vote,
    error_code,
    registration_of,
    transact,
)

pytestmark = [pytest.mark.integration, pytest.mark.extended]


def form(decision="agreed", **fields):
    return {"form": random(16).hex(), "decision": decision, "evidence": "signed"} | fields


def permit_form(clinic, **fields):
    permit = {"reader": clinic.desk.care.south.identity.hex(), "categories": ["hiv"]}
    return form(reference="Folder 7", sensitive=permit) | fields


async def show(clinic):
    return await clinic.staff(f"sharing/{clinic.kept}")


async def choose(clinic, body, status=200):
    return await clinic.staff(f"sharing/{clinic.kept}/choice", body, status)


async def answer(clinic, status=200, **answers):
    return await clinic.staff(f"sharing/{clinic.kept}/answers", answers, status)


def change(clinic, **fields):
    transact(
        clinic, registrations.change, bytes.fromhex(clinic.kept), lambda stored: replace(stored, **fields)
    )


async def test_the_desk_records_a_choice_once_and_lifts_its_own_refusal(clinic):
    desk = await show(clinic)
    assert (desk["default"], desk["choice"], desk["forms"]) == ("opt-in", None, [])
    assert list(desk["provider_names"].values()) == ["North", "South"]
    refusal = form("refused")
    assert await choose(clinic, refusal) == await choose(clinic, refusal)
    assert error_code(await choose(clinic, refusal | {"decision": "agreed"}, 422)) == "gateway.key_reused"
    desk = await show(clinic)
    assert (desk["choice"]["decision"], desk["choice"]["recorded_by_name"]) == ("refused", "North")
    assert (desk["can_lift_refusal"], len(desk["forms"])) == (True, 1)
    await clinic.desk.care.tick()
    assert (await choose(clinic, form()))["state"] == "recorded"
    assert (await show(clinic))["choice"]["decision"] == "agreed"
    assert clinic.audit.record.await_args.args[0].patients == [bytes.fromhex(clinic.kept)]


async def test_before_the_vote_the_desk_records_only_a_refusal(clinic_before_vote):
    desk = await show(clinic_before_vote)
    assert (desk["default"], desk["can_record"], desk["providers"]) == (None, True, [])
    assert error_code(await choose(clinic_before_vote, form(), 409)) == "sharing.not_chosen"
    assert (await choose(clinic_before_vote, form("refused")))["state"] == "recorded"
    assert len((await show(clinic_before_vote))["forms"]) == 1


async def test_a_refusal_that_may_be_a_strangers_stands_and_names_nobody(clinic):
    care = clinic.desk.care
    await sharing.copy(
        care.north, bytes.fromhex(clinic.kept), Choice("refused", "desk", care.south.identity, 5)
    )
    assert (await show(clinic))["choice"]["recorded_by_name"] == "South"
    add_match(clinic, is_refusal=True)
    desk = await show(clinic)
    assert (desk["choice"]["is_paused"], desk["choice"]["recorded_by"]) == (True, None)
    assert (desk["can_lift_refusal"], desk["providers"][0]["state"]) == (False, "not-searched")
    assert (await choose(clinic, form(), 202))["state"] == "waiting"
    assert (await show(clinic))["choice"]["decision"] == "refused"


async def test_a_choice_is_pending_during_an_outage_and_its_permit_waits_for_a_repetition(clinic):
    body = permit_form(clinic)
    with mock.patch.object(sharing, "choose", side_effect=Refused("rpc.unreachable")):
        pending = await choose(clinic, body, 202)
    assert (pending["state"], pending["sensitive"]["state"]) == ("pending", "not-granted")
    assert (await choose(clinic, body))["sensitive"]["state"] == "granted"


async def test_a_patient_who_is_not_on_the_ledger_yet_gets_a_pending_form(clinic):
    clinic.desk.log_in("source")
    await clinic.desk.put(person("new", "300", "Quill", "1990-02-03"))
    clinic.kept, body = await clinic.desk.chart_id("Patient", "new"), form()
    assert (await show(clinic))["choice"] is None
    assert (await choose(clinic, body, 202))["state"] == "pending"
    await clinic.desk.record()
    assert (await choose(clinic, body))["state"] == "recorded"


async def test_a_signed_form_permits_one_reader_and_cannot_be_repeated_after_a_refusal(clinic):
    care, body = clinic.desk.care, permit_form(clinic)
    for _ in range(2):
        outcome = (await choose(clinic, body))["sensitive"]
        assert (outcome["state"], outcome["account"]) == ("granted", clinic.kept)
    (provision,) = (await care.north.state(CONSENTS, bytes.fromhex(body["form"]))).provisions
    assert (provision.actors, len(provision.compartments)) == ([care.south.identity], 1)
    await choose(clinic, form("refused"))
    assert (await choose(clinic, body))["sensitive"]["error"] == "sharing.outdated"


async def test_a_permit_that_cannot_be_granted_records_no_choice(clinic):
    permit = permit_form(clinic)["sensitive"]
    for fields in (
        {"evidence": "spoken"},
        {"decision": "refused"},
        {"reference": " "},
        {"sensitive": permit | {"categories": ["general"]}},
        {"sensitive": permit | {"reader": "ab" * 16}},
    ):
        await choose(clinic, permit_form(clinic, **fields), 400)
    with mock.patch.object(reception_permits, "managed_wallet", return_value=None):
        assert error_code(await choose(clinic, permit_form(clinic), 400)) == "consent.not_applied"
    assert (await show(clinic))["forms"] == []


async def test_a_provider_shows_an_account_only_for_a_link(clinic):
    async def state():
        return (await show(clinic))["providers"][0]["state"]

    assert await state() == "not-searched"
    change(clinic, round=1, results={clinic.desk.care.south.identity: SearchResult("none", 1, 500)})
    assert await state() == "none"
    change(clinic, round=2, is_round_sensitive=True)
    assert await state() == "none"
    change(clinic, is_round_sensitive=False)
    assert await state() == "not-searched"
    match = add_match(clinic)
    assert await state() == "doubtful"
    desk_text = json.dumps(await show(clinic))
    assert not any(secret in desk_text for secret in (match.other.hex(), "Whitlock"))
    add_match(clinic, "linked", match.other)
    assert (await show(clinic))["providers"][0]["account"] == match.other.hex()


async def test_staff_have_three_attempts_and_a_repetition_is_free(clinic):
    first_round = registration_of(clinic).round
    for _ in range(2):
        assert await answer(clinic, former_family_name="Whitlock") == {"answers_left": 2}
    assert [name.family for name in registration_of(clinic).demographics.names] == ["Udall", "Whitlock"]
    await answer(clinic, 400)
    await answer(clinic, 400, number="12")
    await answer(clinic, former_address="4 Quarry Lane, Eastfield")
    await answer(clinic, number="us-ssn: 536-22-8143")
    await answer(clinic, 429, number="536-22-8144")
    registration = registration_of(clinic)
    assert registration.sources[RECEPTION].demographics.numbers[0].text == "536228143"
    assert registration.round == first_round + 3


async def test_an_answer_cannot_replace_the_registered_number(clinic):
    change(clinic, sources={"feed": Source(Demographics(numbers=(NationalNumber("us-ssn", "536228143"),)))})
    await answer(clinic, 400, number="536-22-8144")
    assert RECEPTION not in registration_of(clinic).sources


async def test_a_blocked_clerk_gets_the_same_answer_as_for_an_unknown_patient(clinic):
    await clinic.block(clinic.kept, await clinic.log_in_as_lee(), is_sensitive_only=True)
    denial = await clinic.staff(f"sharing/{'ab' * 16}", status=403)
    assert await clinic.staff(f"sharing/{clinic.kept}", status=403) == denial
    assert await choose(clinic, form(), 403) == await answer(clinic, 403, number="536228143") == denial


async def test_the_chart_says_why_records_may_be_missing(clinic):
    async def summary():
        return (await clinic.staff(f"charts/{clinic.kept}", {"automated": False})).get("exchange")

    assert "exchange" not in await clinic.staff(f"charts/{clinic.kept}")
    assert await summary() == {"doubtful": [], "not_searched": ["South"], "is_unasked": True}
    await choose(clinic, form())
    match = add_match(clinic)
    assert await summary() == {"doubtful": ["South"], "not_searched": [], "is_unasked": False}
    assert (await clinic.staff(f"charts/{clinic.kept}"))["exchange"]["doubtful"] == ["South"]
    add_match(clinic, "linked", match.other)
    assert await summary() is None
