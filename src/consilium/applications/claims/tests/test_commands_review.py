"""The commands with which a payer reviews suspected duplicates and imports other systems' documents."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from consilium.applications.claims.tests.commands_fixtures import (
    IDS,
    LOOKING,
    PAYER,
    PETRA,
    Institution,
    files as files,
    write,
)
from consilium.applications.claims.tests.resources import answer, answered, coded
from consilium.applications.claims.tests.town import (
    CLINIC,
    PLAN,
    Town,
    answered as granted,
    billed,
    covered,
    sent,
    visit,
)

pytestmark = pytest.mark.integration


async def second_site(there: Town) -> None:
    await sent(there)
    await there.care.tick()
    await there.send(billed("2", visit(bodySite=coded("knee"))))


def test_a_payer_reviews_a_suspected_duplicate() -> None:
    payer = Institution(PLAN, second_site)
    assert [one["number"] for one in payer.type(LOOKING, "list", "--review")["claims"]] == ["2"]
    shown = payer.type(LOOKING, "show", "2")
    assert (shown["similar"], shown["lines"][0]["sites"]) == (["1"], ["knee"])
    done = payer.type(PAYER, "answer", "--all", "--by-plan", "--reviewed")
    assert {one["number"]: one["state"] for one in done} == {"1": "granted", "2": "pended"}
    payer.refuses("claims.suspected_duplicate", PAYER, "answer", "2", "--grant")
    payer.refuses("cli.bad_value", PAYER, "answer", "--all", "--grant", "--reason", "All is well.", status=2)
    (done,) = payer.type(PAYER, "answer", "2", "--by-plan", "--reason", "The knee was a second visit.")
    assert done["state"] == "granted"


def test_a_response_without_a_currency_is_in_that_of_its_claim() -> None:
    line = answered(benefit=90)
    del line["adjudication"][0]["amount"]["currency"]
    file = write("response.json", answer(line, request={"reference": "Claim/claim-1"}))
    (done,) = Institution(PLAN, sent).type(PAYER, "answer", file)
    assert (done["granted"], done["currency"]) == ("90.00", "USD")


def test_a_coverage_that_names_another_payor_is_refused() -> None:
    file = write("coverage.json", {**covered(), "payor": [{"display": "Hill Mutual"}]})
    payer, arguments = Institution(PLAN), ("cover", file, "--patient", PETRA)
    assert "coverage.json" in payer.refuses("claims.not_the_payer", PAYER, *arguments)
    assert payer.type(PAYER, *arguments, "--payor", "Hill Mutual")


def test_an_exported_response_names_its_signer() -> None:
    Institution(CLINIC, granted).type(LOOKING, "show", "1", "--fhir", "response.json")
    assert json.loads(Path("response.json").read_text())["insurer"]["identifier"]["value"] == IDS[PLAN].hex()
