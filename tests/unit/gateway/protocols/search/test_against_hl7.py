"""Each of HL7's parameters finds what HL7's own expression finds (`twin`)."""

from __future__ import annotations

from collections import defaultdict
from itertools import product

import pytest

from consilium.gateway.protocols.search.pages import search
from consilium.gateway.protocols.search.parameters import parameters
from consilium.gateway.protocols.search.query import COUNT_MAX, parse
from consilium.testkit.synthetic.patients import generate_bundle
from tests.unit.gateway.endpoints import chart_of
from tests.unit.gateway.protocols.search import twin
from tests.unit.gateway.protocols.search.values import values_for

pytestmark = [pytest.mark.integration, pytest.mark.extended]

VALUES_EACH = 12
"""So many values are tried for each parameter."""


def found(chart, kind, name, text):
    page = search([chart], parse(kind, [(name, text), ("_count", str(COUNT_MAX))]))
    assert page.next_position is None
    return {one.id for one in page.matches}


def differences(chart):
    """Where search and twin differ, and how many searches found something."""
    by_type = defaultdict(list)
    for entry in chart:
        by_type[entry.type].append(entry)
    differing, fruitful = [], 0
    for kind, entries in by_type.items():
        for name, parameter in parameters(kind).items():
            if parameter.definition:  # R4 does not define it.
                continue
            has = {one.id: twin.elements(one.resource, name) for one in entries}
            for text, expected in expectations(parameter, has):
                got = found(chart, kind, name, text)
                fruitful += bool(expected)
                if got != expected:
                    differing.append((f"{kind}?{name}={text}", len(got), len(expected)))
    return differing, fruitful


def expectations(parameter, has):
    """Searches for one parameter, each with the ids that it must find."""
    elements = [element for those in has.values() for element in those]
    kinds = [one.type for one in parameter.components] or [parameter.type]
    tries = {}
    for element in elements:
        parts = element if parameter.components else [[element]]
        texts = [
            [value for one in part for value in values_for(kind, one)][: 4 if parameter.components else 40]
            for kind, part in zip(kinds, parts, strict=True)
        ]
        for chosen in product(*texts):
            tries["$".join(written for written, _ in chosen)] = [plain for _, plain in chosen]
    step = max(1, len(tries) // VALUES_EACH)
    for text, plain in list(tries.items())[::step]:
        yield (
            text,
            {
                identifier
                for identifier, those in has.items()
                if any(
                    all(
                        any(twin.meant(kind, one, wanted) for one in part)
                        for kind, part, wanted in zip(
                            kinds, element if parameter.components else [[element]], plain, strict=True
                        )
                    )
                    for element in those
                )
            },
        )


@pytest.mark.parametrize("seed", [1, 6])
def test_every_parameter_finds_what_hl7s_expression_finds(seed):
    differing, fruitful = differences(chart_of(generate_bundle(seed, 80)))
    assert differing == []
    assert fruitful > 300


def test_search_parameters_match_hl7s_expressions_on_a_synthea_chart(synthea_chart):
    differing, fruitful = differences(synthea_chart)
    assert differing == []
    assert fruitful > 300
