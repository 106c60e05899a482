"""Members of resources as systems write them: each reader refuses with its own words."""

from __future__ import annotations

from datetime import date
from decimal import Decimal
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from consilium.contracts.kernel.operation import Refusal
from consilium.formats.fhir.elements import NAMES_MAX, Member
from consilium.ledger.errors import Refused

BAD: Refusal = Refusal("bundle.not_json", "", "")
"""Any code of the catalogue serves."""


def resource(value: Any) -> Member:
    return Member(value, "Claim", BAD)


def refused(member: Member, read: str, **options: Any) -> str:
    with pytest.raises(Refused) as caught:
        getattr(member, read)(**options)
    assert caught.value.code == BAD.code
    return caught.value.detail


def test_a_member_has_a_path_even_if_it_is_absent() -> None:
    claim = resource({"item": [{"net": {"value": 1}}, {"net": {"value": 2}}]})
    second = list(claim["item"])[1]
    assert second["net"]["value"].path == "Claim.item[1].net.value"
    assert second["net"]["value"].number() == 2
    assert claim["item"]["net"]["value"].number() == 1, "of a list, the first"
    assert not claim["total"]["value"]
    assert claim["total"]["value"].path == "Claim.total.value"
    with pytest.raises(Refused, match=r"Claim\.status: expected an object"):
        resource({"status": "active"})["status"]["value"]


def test_a_single_value_counts_as_a_list_of_one() -> None:
    alone, listed = resource({"item": {"a": 1}}), resource({"item": [{"a": 1}]})
    assert [one["a"].value for one in alone["item"]] == [one["a"].value for one in listed["item"]] == [1]
    assert list(resource({})["item"]) == []


def test_numbers_may_be_strings_and_an_ambiguous_comma_is_rejected() -> None:
    assert resource({"a": " 2,5 "})["a"].number() == Decimal("2.5")
    assert resource({"a": "007"})["a"].whole() == 7
    assert "Claim.a: '1,234' may be 1234 or 1.234" in refused(resource({"a": "1,234"})["a"], "number")
    assert "not a valid amount" in refused(resource({"a": True})["a"], "number")
    assert "not a whole number up to 9" in refused(resource({"a": 10})["a"], "whole", most=9)


def test_a_time_gives_the_day_in_its_own_zone_or_in_the_requested_one() -> None:
    late = resource({"a": "2026-03-02T23:30:00-05:00"})["a"]
    assert late.day() == date(2026, 3, 2)
    assert late.day(ZoneInfo("Europe/Berlin")) == date(2026, 3, 3)
    assert resource({"a": "2026-02"})["a"].day(last=True) == date(2026, 2, 28)
    assert "use the format 2026-03-30" in refused(resource({"a": "3/2/2026"})["a"], "day")
    assert "the year must be from" in refused(resource({"a": "0202-03-02"})["a"], "day")
    assert resource({"a": "9999-12-31"})["a"].day(years=range(1, 10_000)) == date(9999, 12, 31)


def test_identifiers_and_codings_become_tokens_and_overlong_ones_are_dropped() -> None:
    coded = {"coding": [{"system": "s", "code": "c"}, {"code": "d"}, {"system": "s", "code": "x" * 200}]}
    assert resource({"a": coded})["a"].names() == ("s|c", "|d")
    assert resource({"a": {"system": "s", "value": "v\x1b[2J"}})["a"].names() == ("s|v[2J",)
    many = [{"system": "s", "value": str(number)} for number in range(100)]
    assert len(resource({"a": many})["a"].names()) == NAMES_MAX
    assert "Claim.a: expected an object" in refused(resource({"a": ["text"]})["a"], "names")
