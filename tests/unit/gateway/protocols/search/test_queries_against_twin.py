"""Whole queries against the slow twin: several criteria, alternatives, `:not`, `:missing`, chains, order and pages."""

from __future__ import annotations

from functools import cache

import pytest
from hypothesis import given, settings, strategies as st

from consilium.gateway.protocols.search.pages import search
from consilium.gateway.protocols.search.parameters import parameters
from consilium.gateway.protocols.search.query import parse
from consilium.testkit.synthetic.patients import generate_bundle
from tests.unit.gateway.endpoints import chart_of
from tests.unit.gateway.protocols.search import twin
from tests.unit.gateway.protocols.search.values import values_for

KINDS = ("Observation", "Condition", "Encounter", "Patient", "MedicationRequest", "DiagnosticReport")


@cache
def chart():
    return chart_of(generate_bundle(6, 80))


@cache
def elements_of(kind, name):
    """What the twin finds for each entry of a type."""
    return {one.id: twin.elements(one.resource, name) for one in chart().of_types([kind])}


@cache
def tries(kind):
    """Each parameter of a type that some entry has, with values to search for."""
    found = {}
    of_r4 = {name: one for name, one in parameters(kind).items() if not one.definition}
    for name, parameter in of_r4.items():
        if parameter.type == "composite":
            continue
        values = {
            value
            for those in elements_of(kind, name).values()
            for element in those
            for value in values_for(parameter.type, element)
        }
        if values:
            found[name] = (parameter.type, sorted(values))
    return found


@st.composite
def criteria(draw, kind):
    """A criterion as a query writes it, and the ids that meet it."""
    known = tries(kind)
    name = draw(st.sampled_from(sorted(known)))
    of_type, values = known[name]
    has = elements_of(kind, name)
    shape = draw(st.sampled_from(("plain", "plain", "plain", "not", "missing")))
    if shape == "missing":
        missing = draw(st.booleans())
        # an element of another type, such as a text where a date is searched, has no value
        return (f"{name}:missing", str(missing).lower()), None if of_type == "date" else {
            one for one, those in has.items() if (not those) is missing
        }
    chosen = draw(st.lists(st.sampled_from(values), min_size=1, max_size=3))
    meeting = {
        one
        for one, those in has.items()
        if any(twin.meant(of_type, element, plain) for element in those for _, plain in chosen)
    }
    text = ",".join(written for written, _ in chosen)
    if shape == "not" and of_type == "token":
        return (f"{name}:not", text), set(has) - meeting
    return (name, text), meeting


@pytest.mark.extended
@pytest.mark.integration
@settings(max_examples=300, deadline=None)
@given(st.data())
def test_paged_results_are_the_resources_that_meet_all_criteria(data):
    kind = data.draw(st.sampled_from(KINDS))
    drawn = data.draw(st.lists(criteria(kind), max_size=3))
    drawn = [one for one in drawn if one[1] is not None]
    given_ = [pair for pair, _ in drawn]
    expected = {one.id for one in chart().of_types([kind])}.intersection(*(ids for _, ids in drawn))
    sort = data.draw(st.sampled_from(sorted(tries(kind))))
    given_ += [("_sort", data.draw(st.sampled_from(("", "-"))) + sort)]
    given_ += [("_count", str(data.draw(st.integers(1, 7))))]
    found, after = [], None
    while True:
        page = search([chart()], parse(kind, given_), after=after)
        assert page.total == len(expected)
        found += [one.id for one in page.matches]
        after = page.next_position
        if after is None:
            break
    assert len(found) == len(set(found))
    assert set(found) == expected


@pytest.mark.integration
@settings(max_examples=100, deadline=None)
@given(st.data())
def test_a_chained_search_finds_the_resources_that_refer_to_a_match(data):
    (name, text), meeting = data.draw(criteria("Encounter"))
    if meeting is None:
        return
    refers = {
        identifier: {element["reference"].partition("/")[2] for element in those if "reference" in element}
        for identifier, those in elements_of("Observation", "encounter").items()
    }
    chained = search(
        [chart()], parse("Observation", [(f"encounter:Encounter.{name}", text), ("_count", "1000")])
    )
    assert {one.id for one in chained.matches} == {one for one, there in refers.items() if there & meeting}
    (name, text), meeting = data.draw(criteria("Observation"))
    if meeting is None:
        return
    reverse = search([chart()], parse("Encounter", [(f"_has:Observation:encounter:{name}", text)]))
    named = {there for one in meeting for there in refers[one]}
    assert {one.id for one in reverse.matches} == named
