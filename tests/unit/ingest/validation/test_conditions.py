"""What a transaction's entries ask for is understood, or refused with a reason."""

from __future__ import annotations

import contextlib
from typing import Any

import pytest
from hypothesis import given, strategies as st

from consilium.ingest.payloads import prepare
from consilium.ingest.validation.bundle import parse_bundle
from consilium.ingest.validation.conditions import Condition, condition_of
from consilium.ledger.errors import Refused

NAMES = ("method", "url", "ifNoneExist", "ifMatch", "ifNoneMatch", "ifModifiedSince")


@pytest.mark.parametrize(
    ("request_", "expected"),
    [
        (None, None),
        ({"method": "POST", "url": "Observation"}, None),
        ({"method": "PUT", "url": "Observation/1"}, Condition(is_update=True)),
        ({"method": "PUT", "url": "Observation/1", "ifMatch": 'W/"3"'}, Condition(True, version="3")),
        ({"method": "PUT", "url": "Observation?identifier=a%7C1"}, Condition(True, instead="a|1")),
        (
            {"method": "POST", "url": "Practitioner", "ifNoneExist": "identifier=urn:npi|7"},
            Condition(unless="urn:npi|7"),
        ),
        (
            {"method": "POST", "url": "Practitioner", "ifNoneExist": "Practitioner?identifier=urn:npi|7"},
            Condition(unless="urn:npi|7"),
        ),
    ],
)
def test_supported_conditions_are_parsed(request_: Any, expected: Condition | None) -> None:
    assert condition_of(request_) == expected


@given(st.dictionaries(st.sampled_from(NAMES), st.text(max_size=40) | st.none() | st.integers()))
def test_an_arbitrary_request_is_parsed_or_raises_value_error(request_: dict[str, Any]) -> None:
    with contextlib.suppress(ValueError):
        condition_of(request_)


def test_prepare_rejects_a_condition_unless_the_caller_checks_it(
    dumped: Any, bundle_of: Any, observation: dict[str, Any]
) -> None:
    bundle = bundle_of(observation)
    prepare(parse_bundle(dumped(bundle)))
    bundle["entry"][1]["request"] = {"method": "POST", "url": "Observation", "ifNoneExist": "identifier=1"}
    asking = parse_bundle(dumped(bundle))
    assert len(prepare(asking, obeys=True).payloads) == 2
    with pytest.raises(Refused, match=r"bundle\.condition_failed"):
        prepare(asking)
