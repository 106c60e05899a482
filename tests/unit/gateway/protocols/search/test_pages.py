"""Order, pages, what goes along, and how much of a resource is shown."""

from __future__ import annotations

import json
from random import Random

import pytest

from consilium.gateway.protocols.search import includes
from consilium.gateway.protocols.search.bundles import bundle_of
from consilium.gateway.protocols.search.cursors import CURSOR_CHARS_MAX, Cursors, Place
from consilium.gateway.protocols.search.pages import search
from consilium.gateway.protocols.search.query import PARAMETERS_MAX, QUERY_BYTES_MAX, parse
from consilium.gateway.shared.charts.assembly import ChartRecord
from consilium.ledger.errors import Refused
from tests.unit.gateway.endpoints import DECISION, HOSPITAL, RECORDED_MS, chart_of, record_id

PERSON = {"resourceType": "Patient", "id": "p", "name": [{"family": "Ada"}], "gender": "female"}


def recorded(*resources, first=0):
    """Records in this order, as one hospital wrote them."""
    return [
        ChartRecord(
            record=record_id(number),
            author=HOSPITAL,
            recorded_ms=RECORDED_MS + number,
            payload=json.dumps(resource).encode(),
            type=resource["resourceType"],
            decision=DECISION,
        )
        for number, resource in enumerate(resources, first)
    ]


def measured(identifier, date=None, **more):
    dated = {"effectiveDateTime": date} if date else {}
    code = {"coding": [{"system": "http://loinc.org", "code": "2339-0"}]}
    return {
        "resourceType": "Observation",
        "id": identifier,
        "status": "final",
        "code": code,
        "subject": {"reference": "Patient/p"},
        **dated,
        **more,
    }


def chart_with(*resources):
    return chart_of(recorded(PERSON, *resources))


def found(chart, kind, *given, **more):
    """What the authors called the matches."""
    page = search([chart], parse(kind, given), **more)
    return [json.loads(one.original)["id"] for one in page.matches]


DATED = (measured("b", "2021-05"), measured("none"), measured("a", "2021-04-01"), measured("c", "2022"))


@pytest.mark.parametrize(
    ("sort", "order"),
    [(None, ["b", "none", "a", "c"]), ("date", ["a", "b", "c", "none"]), ("-date", ["c", "b", "a", "none"])],
)
def test_resources_without_a_value_sort_last_in_both_directions(sort, order):
    assert found(chart_with(*DATED), "Observation", *([("_sort", sort)] if sort else [])) == order


def test_the_first_sort_key_takes_precedence():
    chart = chart_with(
        measured("1", "2021", status="final"), measured("2", "2022", status="amended"), measured("3", "2020")
    )
    assert found(chart, "Observation", ("_sort", "status,-date")) == ["2", "1", "3"]


def test_paging_resumes_after_the_last_match_despite_new_records():
    query = parse("Observation", [("_sort", "date"), ("_count", "2")])
    first = search([chart_with(*DATED)], query)
    grown = chart_of([*recorded(PERSON, *DATED), *recorded(measured("new", "2001"), first=50)])
    assert found(grown, "Observation", *query.parameters, after=first.next_position) == ["c", "none"]


def test_paging_resumes_at_the_old_offset_if_the_last_match_is_gone():
    query = parse("Observation", [("_sort", "date"), ("_count", "2")])
    first = search([chart_with(*DATED)], query)
    without = [one for one in DATED if one["id"] != "b"]
    shrunk = chart_of(recorded(PERSON, *without, first=100))
    assert found(shrunk, "Observation", *query.parameters, after=first.next_position) == ["c", "none"]


def test_several_charts_are_searched_as_one():
    other = chart_of(
        recorded({**PERSON, "name": [{"family": "Bo"}]}, measured("z", "2021-04-15"), first=200),
        patient=b"B" * 16,
    )
    query = parse("Observation", [("_sort", "date"), ("_include", "Observation:subject")])
    page = search([chart_with(*DATED), other], query)
    assert [json.loads(one.original)["id"] for one in page.matches] == ["a", "z", "b", "c", "none"]
    assert {one.resource["name"][0]["family"] for one in page.included} == {"Ada", "Bo"}


PARTS = [measured(str(number), hasMember=[{"reference": f"Observation/{number + 1}"}]) for number in range(8)]


def test_includes_are_deduplicated_and_not_followed_recursively():
    chart = chart_with(*PARTS, measured("8"))
    given = [("_sort", "_lastUpdated"), ("_count", "1"), ("_include", "Observation:has-member")]
    page = search([chart], parse("Observation", given))
    assert [json.loads(one.original)["id"] for one in page.included] == ["1"]


def test_iterated_includes_terminate():
    chart = chart_with(*PARTS, measured("8"))
    given = [("_sort", "_lastUpdated"), ("_count", "1"), ("_include:iterate", "Observation:has-member")]
    page = search([chart], parse("Observation", given))
    assert len(page.included) == includes.ROUNDS_MAX


@pytest.mark.parametrize(
    "rule", [("_revinclude", "Observation:subject"), ("_revinclude", "*"), ("_revinclude:iterate", "*")]
)
def test_revinclude_returns_only_the_types_that_the_requester_may_read(rule):
    given = [rule]
    chart = chart_with(*DATED)
    assert len(search([chart], parse("Patient", given)).included) == len(DATED)
    assert not search([chart], parse("Patient", given), may_read=lambda kind: kind == "Patient").included


def test_a_search_with_too_many_includes_is_refused(monkeypatch):
    monkeypatch.setattr(includes, "INCLUDED_MAX", 3)
    with pytest.raises(Refused, match="3"):
        search([chart_with(*DATED)], parse("Patient", [("_revinclude", "Observation:subject")]))


def shown(*given):
    """The first Observation, as a search shows it."""
    note = {"status": "generated", "div": "<div>5</div>"}
    chart = chart_with(measured("a", "2021", text=note, note=[{"text": "fasting"}], valueInteger=5))
    bundle = bundle_of(search([chart], parse("Observation", given)), "", "", None)
    resource = bundle["entry"][0]["resource"] if "entry" in bundle else None
    return (
        json.loads(bytes(resource)) if resource is not None and not isinstance(resource, dict) else resource
    )


@pytest.mark.parametrize(
    ("given", "there", "missing"),
    [
        (("_summary", "true"), {"code", "subject", "effectiveDateTime", "valueInteger"}, {"text", "note"}),
        (("_summary", "text"), {"text", "status", "code"}, {"note", "subject", "valueInteger"}),
        (("_summary", "data"), {"note", "subject", "valueInteger"}, {"text"}),
        (("_elements", "value,note"), {"valueInteger", "note", "status", "code"}, {"text", "subject"}),
        (("_summary", "false"), {"text", "note", "subject", "valueInteger"}, set()),
    ],
)
def test_a_partial_resource_is_tagged_as_subsetted(given, there, missing):
    resource = shown(given)
    assert there | {"resourceType", "id", "meta"} <= set(resource)
    assert not missing & set(resource)
    subsetted = any(one["code"] == "SUBSETTED" for one in resource["meta"].get("tag", ()))
    assert subsetted is bool(missing)


def test_total_none_omits_the_total_and_summary_count_omits_the_entries():
    chart = chart_with(*DATED)
    assert "total" not in bundle_of(search([chart], parse("Observation", [("_total", "none")])), "", "", None)
    alone = bundle_of(search([chart], parse("Observation", [("_summary", "count")])), "", "", None)
    assert (alone["total"], "entry" in alone) == (len(DATED), False)


PLACE = Place("Observation", [("code", "diabetes")], "last", 50)


def test_a_cursor_is_opaque_and_bound_to_its_requester():
    cursors = Cursors(b"k" * 32)
    cursor = cursors.write(PLACE, b"ada")
    assert cursors.read(cursor, b"ada") == PLACE
    assert cursors.write(PLACE, b"ada") == cursor
    assert "diabetes" not in cursor
    changed = ("A" if cursor[40] != "A" else "B").join((cursor[:40], cursor[41:]))
    for keeper, text, asker in (
        (cursors, cursor, b"bo"),
        (Cursors(b"l" * 32), cursor, b"ada"),
        (cursors, changed, b"ada"),
        (cursors, cursor[:20], b"ada"),
        (cursors, "", b"ada"),
        (cursors, "é", b"ada"),
        (cursors, cursor * 99, b"ada"),
    ):
        with pytest.raises(Refused, match=r"search\.bad_cursor"):
            keeper.read(text, asker)


def test_the_cursor_of_the_longest_query_fits_into_a_url():
    drawn = Random(1)
    each = QUERY_BYTES_MAX // PARAMETERS_MAX - 4
    given = [
        ("code", "".join(chr(drawn.randrange(33, 127)) for _ in range(each))) for _ in range(PARAMETERS_MAX)
    ]
    cursor = Cursors(b"k" * 32).write(Place("Observation", given, "f" * 32, 10_000), b"ada")
    assert len(cursor) <= CURSOR_CHARS_MAX


ODD = (
    None,
    5,
    "x",
    [],
    {},
    [5],
    [None],
    {"coding": 5},
    {"coding": [5]},
    {"coding": [{"system": {}, "code": []}]},
)
ODD_VALUES = (
    *ODD,
    {"value": "much"},
    {"value": "NaN"},
    {"reference": 5},
    {"start": 5},
    {"family": 5},
    [{"given": 5}],
)


def test_invalid_resources_do_not_break_a_search_of_the_others():
    names = (
        "code",
        "subject",
        "effectiveDateTime",
        "effectivePeriod",
        "valueQuantity",
        "component",
        "status",
    )
    odd = [{**measured(f"odd-{name}"), name: value} for name in names for value in ODD_VALUES]
    chart = chart_with(*odd, measured("good", "2021", valueQuantity={"value": 5}))
    for name, value in (
        ("code", "2339-0"),
        ("date", "2021"),
        ("value-quantity", "5"),
        ("subject:Patient.name", "ada"),
        ("code-value-quantity", "2339-0$5"),
        ("_include", "Observation:*"),
    ):
        assert "good" in found(
            chart, "Observation", (name, value), ("_sort", "date,code,value-quantity,subject")
        )
    for summary in ("true", "text", "data"):
        bundle_of(
            search([chart], parse("Observation", [("_summary", summary), ("_count", "1000")])), "", "", None
        )


def test_a_composite_is_missing_where_one_of_its_parts_is():
    chart = chart_with(measured("none"), measured("whole", valueQuantity={"value": 5}))
    assert found(chart, "Observation", ("code-value-quantity:missing", "true")) == ["none"]
