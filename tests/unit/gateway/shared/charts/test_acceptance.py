"""A treating institution's acceptance confirms the listed records for its own readers, and changes nothing else."""

import json

import pytest

from consilium.formats.clinical.decisions import DECISION
from consilium.gateway.shared.charts.acceptance import ACCEPTANCE, with_accepted
from consilium.gateway.shared.charts.assembly import ChartRecord

OWN, SENDER = b"riverside", b"northgate"


def sent(resource_type="AllergyIntolerance", content="{}", **fields):
    fields = {"record": b"1", "first_record": b"1", "confirmed": False} | fields
    return ChartRecord(author=SENDER, recorded_ms=1, payload=content.encode(), type=resource_type, **fields)


def acceptance(author=OWN, url=ACCEPTANCE, **fields):
    resource = {"extension": [{"url": url, "valueString": b"1".hex()}]}
    return ChartRecord(b"9", author, 2, json.dumps(resource).encode(), "Basic", first_record=b"9", **fields)


def test_only_the_listed_version_is_confirmed_and_it_keeps_its_author_and_categories():
    records = [sent(categories=frozenset({3})), sent(record=b"2", first_record=b"2"), acceptance()]
    assert with_accepted(records, OWN) == [sent(categories=frozenset({3}), confirmed=True), *records[1:]]


@pytest.mark.parametrize(
    "records",
    [
        [sent(), acceptance(author=SENDER)],
        [sent(), acceptance(confirmed=False)],
        [sent(), acceptance(is_current=False)],
        [sent(), acceptance(url=f"{ACCEPTANCE}:other")],
        [sent("Patient"), acceptance()],
        [sent("MedicationStatement", json.dumps([DECISION]).replace(":", "\\u003a")), acceptance()],
        [sent(first_record=b"0"), sent(record=b"0", first_record=b"0", confirmed=True), acceptance()],
    ],
    ids=[
        "by the sender",
        "no treatment",
        "replaced",
        "other extension",
        "identity",
        "decision",
        "correction",
    ],
)
def test_an_acceptance_has_no_effect(records):
    assert with_accepted(records, OWN) == records
