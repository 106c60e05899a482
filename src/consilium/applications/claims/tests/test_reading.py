"""The claims readers follow the strict reading rule, and read Medicare's Blue Button responses."""

from __future__ import annotations

import json
import os
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

from consilium.applications.claims.formats import fhir
from consilium.applications.claims.formats.converter import convert
from consilium.applications.claims.formats.fhir_patients import is_same_patient
from consilium.applications.claims.model import totals
from consilium.applications.claims.model.plan_terms import read as read_plan
from consilium.applications.claims.tests.duplicates_fixtures import EVERYTHING, HCPCS, OID, team
from consilium.applications.claims.tests.readers import read_remittances
from consilium.applications.claims.tests.resources import (
    Json,
    adjudication,
    answer,
    claim,
    coded,
    coverage,
    item,
    money,
    raw,
    transfer,
)
from consilium.formats import strict
from consilium.ledger.errors import Refused
from consilium.testkit.mutations import ignored_fields

DATA = Path(os.environ.get("CONSILIUM_TEST_DATA", Path(__file__).parents[6] / "shared" / "data"))
BLUE_BUTTON = DATA / "formats" / "blue-button"


def converted(folder: Path, document: Json) -> Any:
    (path := folder / "document.json").write_bytes(raw(document))
    return convert(path)


@pytest.mark.parametrize(
    ("document", "harmless"),
    [
        (
            claim(item(bodySite=coded("14"), modifier=[coded("LT")], careTeamSequence=[1]), **team("11")),
            {"careTeam.role.coding.code", "careTeam.role.coding.system", "insurance.sequence"}
            | {"priority.coding.code"},
        ),
        (coverage(), set()),
        (answer(), {"item.adjudication.category.coding.system"}),
        (transfer(96, total=96), set()),
    ],
    ids=lambda one: one["resourceType"] if isinstance(one, dict) else "",
)
def test_every_fhir_field_except_the_known_harmless_ones_affects_the_parsed_result(
    document: Json, harmless: set[str], tmp_path: Path
) -> None:
    assert ignored_fields(document, lambda one: converted(tmp_path, one)) == harmless


def test_unread_elements_are_reported_and_modifiers_are_refused() -> None:
    with strict.collect() as notes:
        fhir.read_bills(raw(claim(accident={"date": "2026-03-01"})))
    assert notes.lines == ["Not read: Claim.accident"]
    for changed, element in (
        (claim(item(quantity={"value": 1, "comparator": "<"})), "comparator"),
        (claim(implicitRules="urn:rules"), "implicitRules"),
        (claim(item(detail=[item(modifierExtension=[{"url": "urn:not-given"}])])), "modifierExtension"),
    ):
        with pytest.raises(Refused, match=element):
            fhir.read_bills(raw(changed))
    with pytest.raises(Refused, match="outcome"):
        read_remittances(raw(transfer(96, total=96, outcome="error")))


def test_the_fhir_reader_names_x12_in_its_error_for_an_x12_file() -> None:
    header = f"ISA*00*{'':10}*00*{'':10}*ZZ*{'A':15}*ZZ*{'B':15}*260302*1200*^*00501*000000007*0*T*:~"
    with pytest.raises(Refused, match=r"bundle\.other_format.*X12 837"):
        fhir.read_bills(f"{header}GS*HC*A*B*20260302*1200*7*X*005010X222A1~ST*837*0007~".encode())


@pytest.mark.parametrize(
    ("patient", "expected"),
    [
        ({"name": [{"family": "Núñez", "given": ["Ana", "M."]}]}, True),
        ({"name": [{"text": "Ms A. Nunez"}]}, True),
        ({"name": [{"text": "Anabel Nunez"}]}, False),
        ({"name": [{"text": "Ana Nunez"}], "birthDate": "2011-05-06"}, False),
        ({"birthDate": "1980"}, None),
    ],
)
def test_patients_are_compared_by_name_and_birth_date(patient: Json, expected: bool | None) -> None:
    member = {
        "resourceType": "Patient",
        "id": "p",
        "name": [{"text": "Ana Nunez"}],
        "birthDate": "1980-01-02",
    }
    (cover,) = fhir.read_covers(raw(coverage(beneficiary={"reference": "#p"}, contained=[member])))
    billed = {"resourceType": "Patient", "id": "p", **patient}
    (bill,) = fhir.read_bills(raw(claim(patient={"reference": "#p"}, contained=[billed])))
    assert is_same_patient(bill, cover) is expected


def test_a_plan_entry_applies_to_every_spelling_of_its_code() -> None:
    entries = [{"title": code, "codes": [f"{HCPCS}|{code}"], "pays_percent": 0} for code in ("G0402", "D2*")]
    plan = read_plan(raw({**EVERYTHING, "services": [*entries, *EVERYTHING["services"]]}))
    assert [plan.entry_for((f"{OID}|{code}",)) for code in ("g0402", "D2140", "G0403")] == [0, 1, 2]


def test_no_more_units_are_authorised_than_were_requested() -> None:
    request = claim(item(quantity={"value": 10}, unitPrice=None), use="preauthorization")
    (bill,) = fhir.read_bills(raw(request))

    def authorise(units: int) -> None:
        line = {"itemSequence": 1, "adjudication": [{"category": coded("allowedunits"), "value": units}]}
        totals.require_reply(bill, *fhir.read_replies(raw(answer(line, use="preauthorization"))))

    authorise(10)
    with pytest.raises(Refused, match="25 units are authorised, but 10 were requested"):
        authorise(25)


# --- Blue Button ------------------------------------------------------------------------------------------------------


def test_a_medication_that_the_patient_paid_for_is_not_a_denial(tmp_path: Path) -> None:
    amounts = adjudication(benefit=0, coinsurance=40, paidbypatient=25, discount=15, drugcost=40)
    for one in amounts:
        one["amount"] = money(one["amount"]["value"], None)
    line = {"productOrService": coded("123"), "quantity": {"value": 30}, "adjudication": amounts}
    explanation = answer(line, resourceType="ExplanationOfBenefit", use=None, outcome=None)
    page = {"resourceType": "Bundle", "link": [{"relation": "next"}], "entry": [{"resource": explanation}]}
    with strict.collect() as notes:
        (found,) = converted(tmp_path, page)["resources"]
    assert (found["outcome"], found["currency"], found["allowed"]) == ("granted", "", "40.00")
    assert (found["lines"][0]["patient_pays"], found["services"][0]["quantity"]) == ("25.00", "30")
    assert any("one page" in one for one in notes.lines)
    assert converted(tmp_path, {"resourceType": "Patient", "name": [{"text": "Claim"}]}) is None


@pytest.mark.skipif(not BLUE_BUTTON.is_dir(), reason="set CONSILIUM_TEST_DATA to the folder of test data")
def test_the_published_blue_button_files_are_read() -> None:
    for name, facts in json.loads((BLUE_BUTTON / "expected.json").read_text())["files"].items():
        for found, known in zip(convert(BLUE_BUTTON / name)["resources"], facts["resources"], strict=True):
            assert (found["type"], found["id"], found["cancelled"]) == (facts["type"], known["id"], False)
            assert found["patient"] == [known["patient"].replace("/", "|")]
            if facts["type"] == "Coverage":
                assert (found["first_day"], found["classes"]) == (known["period"]["start"], known["classes"])
            else:
                check_explanation(found, known)


def check_explanation(found: Json, known: Json) -> None:
    def numbers(amounts: list[Json], key: str) -> list[Decimal]:
        return [Decimal(one[key]) for one in amounts]

    assert (found["outcome"], found["use"]) == ("granted", known.get("use", "claim"))
    assert found["period"] == [known.get("period", {}).get(end) for end in ("start", "end")]
    assert found["currency"] == ("" if known["line_amounts_without_currency"] else "USD")
    assert numbers(found["totals"], "amount") == numbers(known.get("totals", []), "value")
    assert (found["payment"] and Decimal(found["payment"])) == (
        Decimal(known["payment"]["value"]) if "payment" in known else None
    )
    assert [one.rpartition("|")[2] for one in found["diagnoses"]] == known.get("diagnoses", [])
    assert sum(len(one["amounts"]) for one in found["services"]) == known["line_amounts"]
    for service, decided, line in zip(found["services"], found["lines"], known["lines"], strict=True):
        assert (service["codes"][0].rpartition("|")[2], service["days"][0]) == (line["code"], line["date"])
        assert Decimal(service["quantity"]) == Decimal(line["quantity"])
        amounts = {name: Decimal(value) for name, value in line["amounts"].items()}
        assert amounts == {
            code.rpartition("/")[2]: Decimal(one["amount"])
            for one in service["amounts"]
            for code in one["category"]
            if "/variables/" in code and Decimal(one["amount"])
        }
        for field, variables in (
            ("paid", ("line_nch_pmt_amt", "cvrd_d_plan_pd_amt")),
            ("allowed", ("line_alowd_chrg_amt", "tot_rx_cst_amt")),
            ("patient_pays", ("line_coinsrnc_amt", "ptnt_pay_amt")),
        ):
            assert Decimal(decided[field]) == sum(amounts.get(one, 0) for one in variables)
        assert (decided["denied"], decided["reasons"]) == (False, [])
