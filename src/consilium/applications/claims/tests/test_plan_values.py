"""Each value of a benefit plan is understood or refused, and a published plan keeps working."""

from __future__ import annotations

import json

import msgspec
import pytest

from consilium.applications.claims import hooks
from consilium.applications.claims.model import plan_review, plan_terms, reasons
from consilium.applications.claims.model.adjudication import decide
from consilium.applications.claims.model.plans import examples
from consilium.applications.claims.model.unattended import UnattendedSettings
from consilium.applications.claims.routes.edi.parties import Settings
from consilium.applications.claims.tests.plan_fixtures import bill, cover, line
from consilium.client.operations.network import documents
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import network

CPT = "http://www.ama-assn.org/go/cpt"
ICD = "http://hl7.org/fhir/sid/icd-10-cm"


def plan_text(*entries, **terms):
    """Return a plan file in which each entry has a line of its own. A text in angle brackets is a bare JSON number."""
    head = {"form": 2, "name": "Gold", "version": 1, "from": "2026-01-01", "currency": "USD"} | terms
    services = ",\n".join(
        json.dumps({"title": "Care", "pays_percent": 80} | entry) for entry in entries or [{}]
    )
    text = f'{json.dumps(head)[:-1]}, "services": [\n{services}]}}'
    return text.replace('"<', "").replace('>"', "").encode()


def loaded(*entries, **terms):
    return plan_review.load(plan_text(*entries, **terms)).plan


@pytest.mark.parametrize(
    ("written", "covered", "uncovered"),
    [
        (f"{CPT}|72141-72158", "72141 72148 72158 72148-26", "72140 72159 7215F"),
        ("CPT|72141 \N{EN DASH} 72158", "72148", "72159"),
        ("cpt|72141 thru 72158", "72148", "72159"),
        (f"{CPT}|72148, 72149; 70551-70553", "72148 72149 70552", "72150"),
        (f"{CPT}|721*, 705*", "72148 70551", "72201"),
        (f"{CPT}|00100-01999", "00100 01402", "0101T"),
        (f"{CPT}|0042T-0184T", "0101T", "01010 0101U"),
        (f"{CPT}|71046-26", "71046-26 71046-LT-26", "71046 71046-TC"),
        (f"{CPT}|72141-72158-26", "72148-26", "72148"),
        ("HCPCS|j0120-j8999", "J1100", "J9000"),
        ("http://www.ada.org/cdt|D2140-D2394", "D2330", "D2740"),
        ("https://www.nubc.org/CodeSystem/RevenueCodes|0450-0459", "0451", "0460"),
        (f"{ICD}|M50-M54", "M50.1 M54.59 M545", "M49.8 M60"),
        (f"{ICD}|M54.*", "M54.5 M545", "M55"),
        ("https://example.org/ebm|01100..01102", "01101", "01103"),
        ("https://example.org/tariff|00.0010 to 00.0030", "00.0020", "00.0040"),
        ("https://example.org/tariff|2..100", "2 35 100", "1 101"),
        ("https://example.org/service|VACC-FLU", "VACC-FLU", "VACC"),
    ],
)
def test_codes_are_understood_as_payers_write_them(written, covered, uncovered):
    plan, system = loaded({"codes": [written]}), written.rpartition("|")[0]
    codes = f"{covered} {uncovered}".split()
    assert [code for code in codes if plan.entry_for_code(f"{system}|{code}") == 0] == covered.split()


@pytest.mark.parametrize(
    ("entry", "reason"),
    [
        ({"codes": [f"{CPT}|72158-72141"]}, "is not a range"),
        ({"codes": [f"{CPT}|72141-158"]}, "is not a code of hcpcs"),
        ({"codes": [f"{CPT}|72141-"]}, "is not a code of hcpcs"),
        ({"codes": [f"{CPT}|7214x"]}, "is not a code of hcpcs"),
        ({"codes": [f"{CPT}|72148/72149"]}, "is not a code of hcpcs"),
        ({"codes": [f"{CPT}|71046, 26"]}, "'26' is not a code"),
        ({"codes": [f"{CPT}|99213 Office visit"]}, "is not a code of hcpcs"),
        ({"codes": [f"{CPT}|72141-721*"]}, "is not the beginning of a code"),
        ({"codes": [f"{CPT}|72148, {CPT}|72149"]}, "an item of its own"),
        ({"codes": [f"{ICD}|M54.x"]}, "is not a code of icd-10"),
        ({"codes": ["https://example.org/ebm|01100-01102"]}, "may be a range or one code"),
        ({"codes": ["https://example.org/tariff|1-100"]}, "may be a range or one code"),
        ({"codes": ["DRG|469/470"]}, "may be a list or one code"),
        ({"modifiers": ["professional"]}, "is not a modifier"),
        ({"modifiers": ["26, TC"]}, "is not a modifier"),
        ({"places": ["office"]}, "is not a place of service"),
        ({"places": ["21-23"]}, "is not a place of service"),
        ({"price_per_unit": "<1.500>"}, "1.500 may be 1500 or 1.5"),
        ({"price_per_unit": "1.500"}, "may be 1500"),
        ({"price_per_unit": "35 EUR"}, "write an amount"),
        ({"pays_percent": "<0.8>"}, "write a whole number from 0 to 100"),
        ({"units_a_year": "<2.5>"}, "write a whole number"),
        ({"units_a_year": "<1.000>"}, "write a whole number"),
        ({"evidence": ["claims.confirmd"]}, "did you mean claims.confirmed"),
    ],
)
def test_a_doubtful_value_is_refused_with_its_line(entry, reason):
    with pytest.raises(Refused, match=rf"line 2, services\[0\]\.{next(iter(entry))}.*{reason}"):
        loaded(entry)


@pytest.mark.parametrize(
    ("first", "second"), [("72148", "72148, 72149"), ("72141-72158", "72150-72160"), ("71046-26", "71046:26")]
)
def test_entries_that_compete_for_a_line_are_refused(first, second):
    with pytest.raises(Refused, match=r"line 3, services\[1\]: .*(already covers|overlaps)"):
        loaded({"codes": [f"{CPT}|{first}"]}, {"codes": [f"cpt|{second}"]})


def test_other_spellings_are_accepted_and_published_in_the_standard_one():
    entry = {"pays_percent": "80%", "units_a_year": "<2.0>", "price_per_unit": "<35.5>", "places": [11, "2"]}
    plan, content = plan_review.load(
        plan_text(entry, currency="usd", version="<1.0>", deductible="1,500.00 USD")
    )
    (service,) = plan.services
    assert (plan.currency, plan.deductible, service.units_a_year, service.price_per_unit) == (
        "USD",
        1500_00,
        2,
        35_50,
    )
    assert plan_terms.read(content) == plan
    assert b'"currency":"USD"' in content
    assert b'"pays_percent":80,"units_a_year":2,' in content
    assert plan_review.load(plan_text()).content == plan_text()
    assert loaded(currency="KWD", deductible="<1.500>").deductible == 1500
    assert plan_review.load(plan_text().decode().encode("utf-16")).content == plan_text()


def test_the_loader_restates_the_plan():
    criterion = {"rule": "back", "diagnoses": [f"{ICD}|M50-M54.5"], "age_min": 18}
    plan = loaded(
        {"codes": [f"{CPT}|72141-72158"], "authorisation": True, "criteria": [criterion]},
        {"codes": [f"{CPT}|71046-26"], "places": [21, 22], "price_per_unit": 11},
    )
    assert plan_review.describe(plan)[1:4] == [
        "Care (hcpcs 72141 to 72158): the plan pays 80%, prior authorisation is required.",
        "The rule back authorises up to 1 units for 90 days. It needs a diagnosis among icd-10 M50 to M54.5; "
        "an age of at least 18.",
        "Care (hcpcs 71046 with modifier 26, only in place of service 21 or 22): the plan pays 80%, "
        "the price is 11.00 USD a unit.",
    ]
    assert all(plan_review.describe(example) for example in examples().values())


def test_a_line_without_the_place_that_its_price_needs_waits_for_a_reviewer():
    office = {"codes": [f"{CPT}|71046"], "places": ["11"], "price_per_unit": 35}
    claim = bill(msgspec.structs.replace(line(), service=(f"{CPT}|71046",)))
    reply = decide(loaded(office, {}), cover(), claim)
    assert (reply.outcome, reply.reasons) == ("pended", (reasons.NO_PLACE.name,))
    assert decide(loaded(office, {}), cover(), claim, reviewed=True).allowed == 120_00
    assert (
        decide(loaded(office, {"codes": office["codes"], "price_per_unit": 50}), cover(), claim).allowed
        == 50_00
    )


async def test_a_published_plan_keeps_its_meaning_and_doctor_names_its_doubtful_values():
    raw = plan_text({"codes": [f"{CPT}|72148/72149", f"{CPT}|99213 Office visit"]}, deductible="<1.500>")
    plan = plan_terms.read(raw)
    assert (plan.deductible, plan.entry_for_code(f"{CPT}|99213")) == (1_50, 0)
    async with network() as care:
        for name, content in (("gold", raw), ("sound", plan_text()), ("other", b"{}")):
            await documents.publish(care.north, content, name, 1, "application/json")
        messages = await hooks.doubtful_values(None, care.north.rpc, care.north.identity)
    assert [message.partition(":")[0] for message in messages] == [
        "The benefit plan gold (version 1), line 1, deductible",
        "The benefit plan gold (version 1), line 2, services[0].codes[0]",
        "The benefit plan gold (version 1), line 2, services[0].codes[1]",
    ]


def test_unattended_limits_accept_numbers_and_report_an_ambiguous_amount():
    settings = msgspec.convert(
        {"currency": "usd", "claim_max": 500, "daily_max": 20000.5}, UnattendedSettings
    )
    assert (settings.currency, settings.claim_limit, settings.daily_limit) == ("USD", 500_00, 20_000_50)
    stored_settings = UnattendedSettings("EUR", "1.500", "20000")
    assert stored_settings.claim_limit == 1_50
    assert "claim_max: 1.500 may be 1500 or 1.5" in Settings(unattended=stored_settings).doubtful_values()[0]
    assert not settings.doubtful_values()
    assert "1.500 may be 1500" in UnattendedSettings("EUR", 1.500, 20000).doubtful_values()[0]


@pytest.mark.parametrize(
    ("entry", "advice"),
    [
        ({"codes": ["cpt|99213-15"]}, "99213-99215"),
        ({"codes": ["ctp|99213"]}, "did you mean cpt"),
        ({"codes": ["HCPC|E0100"]}, "did you mean hcpcs"),
        ({"codes": [f"{ICD}|M54.5x"]}, "ends in X"),
        ({"pays_percent": 1.0}, "1% or 100%"),
    ],
)
def test_a_slip_with_a_valid_form_refuses_only_a_new_plan(entry, advice):
    with pytest.raises(Refused, match=f"line 2.*{advice}"):
        loaded(entry)
    assert len(plan_terms.PlanFile(plan_text(entry)).plan.services) == 1


async def test_doctor_names_the_published_codes_whose_meaning_was_corrected():
    raw = plan_text(
        {"codes": [f"{CPT}|{code}" for code in ("72141-72158", "71046-26", "70551, 70552", "99213")]}
    )
    async with network() as care:
        await documents.publish(care.north, raw, "gold", 1, "application/json")
        messages = await hooks.doubtful_values(None, care.north.rpc, care.north.identity)
    for message, meaning in zip(messages, ("72141 to 72158", "with modifier 26", "70552"), strict=True):
        assert f"{meaning}. Releases before 0.5.0" in message
