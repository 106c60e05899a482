"""Each feature on FHIR R4's search page works, or is refused and listed in the guide."""

from pathlib import Path
from zoneinfo import ZoneInfo

import pytest

from consilium.formats import strict
from consilium.gateway.protocols.search.index import index_of
from consilium.gateway.protocols.search.matching import matching_positions
from consilium.gateway.protocols.search.query import parse
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.ledger.errors import Refused

GUIDE = (Path(__file__).parents[5] / "docs/guides/integrators/search.md").read_text()
TYPES = "http://terminology.hl7.org/CodeSystem/v2-0203"
PULSE = {
    "resourceType": "Observation",
    "id": "a",
    "meta": {
        "lastUpdated": "2026-03-12T09:00:00Z",
        "profile": ["http://example.org/profiles/pulse"],
        "security": [{"code": "N"}],
        "source": "http://example.org/ward",
        "tag": [{"code": "ward"}],
    },
    "identifier": [{"type": {"coding": [{"system": TYPES, "code": "FILL"}]}, "value": "F1"}],
    "code": {"coding": [{"code": "8867-4"}], "text": "Heart rate"},
    "subject": {"reference": "Patient/p", "identifier": {"value": "12"}},
    "effectiveDateTime": "2026-03-12T00:30:00+01:00",
    "valueQuantity": {"value": 141},
}


def matches(search):
    chart = OpenChart(b"p", [Entry("Observation", "a", "1", PULSE, b"", b"r", b"h", 0)], 0)
    query = parse("Observation", [tuple(search.split("=", 1))])
    return bool(matching_positions(chart, index_of(chart, "Observation"), query.criteria))


@pytest.mark.parametrize(
    "search",
    [
        *("_id=a", "_lastUpdated=2026", "_tag=ward", "_security=N", "_source:below=http://example.org"),
        *("_profile:above=http://example.org/profiles/pulse/2", "method:missing=true", "code:not=1"),
        *(
            "code:text=heart",
            f"identifier:of-type={TYPES}|FILL|F1",
            "subject:Patient=p",
            "subject:identifier=12",
        ),
        *(f"value-quantity={value}" for value in ("eq141", "ne1", "gt1", "lt200", "ge141", "le141")),
        *(f"value-quantity={value}" for value in ("sa100", "eb200", "ap140", "1.41e2")),
        *("code-value-quantity=8867-4$141", "_contained=false", "_total=accurate", "_include=*"),
    ],
)
def test_a_supported_feature_finds_the_resource(search):
    assert matches(search)


def test_an_identifier_of_another_type_does_not_match():
    assert not matches(f"identifier:of-type={TYPES}|PLAC|F1")


@pytest.mark.parametrize(
    ("search", "feature"),
    [
        *((f"{name}=x", name) for name in ("_text", "_content", "_list", "_filter", "_query", "_type")),
        *((f"code{modifier}=x", modifier) for modifier in (":in", ":not-in", ":above", ":below")),
        ("subject:below=Patient/p", ":below"),
        ("_contained=true", "_contained"),
        ("_containedType=container", "_containedType"),
        ("encounter.subject.name=x", "_has"),
    ],
)
def test_an_unsupported_feature_is_refused_and_listed(search, feature):
    with pytest.raises(Refused, match=r"^search\."):
        matches(search)
    assert f"`{feature}`" in GUIDE.partition("are not supported:")[2].partition("An unknown parameter")[0]


def test_a_date_without_an_offset_is_in_the_institutions_zone():
    with strict.serving_in_zone(ZoneInfo("Europe/Berlin")):
        assert matches("date=2026-03-12")
        assert not matches("date=2026-03-11")
        assert matches("date=ge2026-03-12T00:15:00")
        assert not matches("date=ge2026-03-12T00:15:00Z")
    assert matches("date=2026-03-11")
