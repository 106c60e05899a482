"""Prescription rules, as a pharmacist types them, are understood or refused when they are published."""

import json
from pathlib import Path

import pytest

from consilium.applications.prescription.hooks import document_reviewer
from consilium.applications.prescription.model.rules import form
from consilium.cli.doctor import stored_values
from consilium.client import published_documents
from consilium.ledger.api import Refused
from consilium.testkit.memory.network import network

review = document_reviewer("prescription.us")


def rules(country="US", **changes):
    ordinary = {"name": "ordinary", "title": "A drug", "valid": {"months": 12}}
    narcotic = ordinary | {"name": "narcotic", "found_by": [["CII"]]}
    kinds = [narcotic, ordinary | {"name": "controlled", "found_by": [["CIII", "CIV"]]} | changes, ordinary]
    return json.dumps(
        {"form": 1, "country": country, "title": "Ohio", "zone": "UTC", "kinds": kinds}
    ).encode()


@pytest.mark.parametrize("country", ["any", "de", "gb", "us"])
def test_the_bundled_rules_are_published_unchanged(country):
    raw = Path(form.__file__).with_name(f"{country}.json").read_bytes()
    assert document_reviewer(f"prescription.{country}")(raw).content == raw


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_file_from_windows_is_published_in_a_form_that_every_release_reads(encoding):
    content, description = review(rules(refills=5.0).decode().encode(encoding))
    assert form.read(content) == form.read(rules(refills=5))
    assert "(CIII or CIV) is valid for 12 months and 0 days, with 5 refills" in description[1]


@pytest.mark.parametrize(
    ("raw", "reason"),
    [
        (rules(found_by=[["CIII"], ["CIV"]]), r"kinds\[1\].found_by.*two schedules"),
        (rules(found_by=[["CIII, CIV"]]), "not one marker"),
        (rules(found_by=[["atc|N05BA01"]]), "not one marker"),
        (rules(found_by=[["N05BA*"]]), "not one marker"),
        (rules(found_by=[["Schedule III"]]), "such as CII"),
        (rules(found_by=[["C3"]]), "such as CII"),
        (rules(found_by=[[]]), "empty list"),
        (rules(found_by=[["CII"], ["hospice"]]), "narcotic always matches first"),
        (rules(name="narcotic"), "used twice"),
        (rules(forbidden="No"), "any text forbids"),
        (rules(at_most={"days": 0}), "0 does not mean unlimited"),
        (rules(at_most={"months": 6}), "longer than at_most"),
        (rules(valid={"months": 90}), "at most 24 months"),
        (rules("UK"), "prescription.gb"),
        (rules(refills=0).replace(b'"refills": 0', b'"refills": 0, "refills": 5'), "refills"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_doubtful_value_is_refused_but_a_published_file_stays_readable(raw, reason):
    form.read(raw)
    with pytest.raises(Refused, match=reason):
        review(raw)


async def test_doctor_names_the_doubtful_values_of_published_rules():
    async with network() as care:
        for name in ("prescription.us", "prescription.leaflet"):
            await published_documents.publish(care.north, rules(forbidden="no"), name, 1, "application/json")
        (message,) = await stored_values.in_documents(None, care.north.rpc, care.north.identity)
    assert message.startswith("The document prescription.us, kinds[1].forbidden")
