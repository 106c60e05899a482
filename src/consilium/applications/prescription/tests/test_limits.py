"""What countries' rules make of prescriptions, and what they refuse."""

from __future__ import annotations

import json
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from consilium.applications.prescription.model.checks import require_sound
from consilium.applications.prescription.model.document import Limits, Prescription
from consilium.applications.prescription.model.limits import limits_of, rules_of
from consilium.applications.prescription.model.rules import form
from consilium.applications.prescription.model.rules.adopted import rules_in_force
from consilium.client.operations.network import documents
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import code_of, network

GERMAN_PRODUCT = "http://fhir.de/CodeSystem/ifa/pzn|"


def prescription(**other: Any) -> Prescription:
    known: dict[str, Any] = {
        "bundle": b"{}",
        "request": "rx1",
        "patient": (),
        "medicine": "Amoxicillin",
        "products": (),
        "amount": Decimal(20),
        "unit": "capsule",
        "written": date(2026, 3, 2),
    }
    return Prescription(**known | other)


def limits(country: str, category: str = "ordinary", **other: Any) -> Limits:
    found = limits_of(prescription(category=category, **other), rules_of(country))
    require_sound(found)
    return found


def refused(country: str, category: str = "ordinary", **other: Any) -> str:
    with pytest.raises(Refused) as caught:
        limits(country, category, **other)
    return str(caught.value)


def last_day(found: Limits, until_ms: int | None = None) -> date:
    """The day whose end it is."""
    moment = (found.until_ms if until_ms is None else until_ms) - 1
    return datetime.fromtimestamp(moment / 1000, ZoneInfo(found.zone)).date()


@pytest.mark.parametrize(
    ("country", "category", "last"),
    [
        ("any", "ordinary", date(2027, 3, 2)),
        ("DE", "ordinary", date(2026, 6, 2)),
        ("DE", "private", date(2026, 6, 2)),
        ("DE", "discharge", date(2026, 6, 2)),
        ("DE", "t-prescription", date(2026, 3, 8)),
        ("DE", "part", date(2027, 3, 2)),
        ("US", "ordinary", date(2027, 3, 2)),
        ("US", "schedule-3-or-4", date(2026, 9, 2)),
        ("UK", "ordinary", date(2026, 9, 1)),
        ("GB", "controlled", date(2026, 3, 30)),
    ],
)
def test_the_default_validity_applies_if_the_doctor_gives_no_last_day(
    country: str, category: str, last: date
) -> None:
    assert last_day(limits(country, category)) == last


def test_the_earlier_of_the_prescribed_and_legal_last_day_applies_inclusively() -> None:
    assert last_day(limits("US", "schedule-3-or-4", last_day=date(2026, 4, 1))) == date(2026, 4, 1)
    assert last_day(limits("US", "schedule-3-or-4", last_day=date(2026, 9, 18))) == date(2026, 9, 2)
    assert last_day(limits("DE", last_day=date(2026, 9, 18))) == date(2026, 9, 18)
    found = limits("any", last_day=date(2026, 3, 30))
    assert found.until_ms == datetime(2026, 3, 31, tzinfo=UTC).timestamp() * 1000


def test_validity_follows_the_country_time_zone_across_daylight_saving() -> None:
    found = limits("DE", first_day=date(2026, 3, 28), last_day=date(2026, 3, 29))
    assert (found.until_ms - found.from_ms) // 3_600_000 == 47


def test_validity_in_months_is_clamped_to_the_end_of_a_shorter_month() -> None:
    assert last_day(limits("DE", written=date(2025, 11, 30))) == date(2026, 2, 28)


def test_refills_determine_the_total_the_portion_and_the_interval() -> None:
    found = limits("US", "schedule-3-or-4", repeats=5, every_days=25)
    assert (found.total, found.portion, found.every_days, found.transfers) == (120, 20, 25, 1)
    assert limits("any", amount=None, unit="").total == 1
    narcotic = limits("US", "schedule-2", last_day=date(2026, 5, 31))
    assert last_day(narcotic, narcotic.rest_until_ms) == date(2026, 4, 1)


@pytest.mark.parametrize(
    ("country", "category", "other", "told"),
    [
        ("US", "schedule-2", {"repeats": 1}, "prescription.no_refills: 1 ordered, none allowed"),
        ("US", "schedule-3-or-4", {"repeats": 6}, "prescription.too_many_refills: 6 ordered, 5 allowed"),
        ("DE", "discharge-in-parts", {}, "prescription.against_the_rules"),
        (
            "DE",
            "part",
            {"first_day": date(2026, 9, 24), "last_day": date(2026, 6, 26)},
            "prescription.bad_limits: the prescription ends on 2026-06-26, before it begins on 2026-09-24",
        ),
        (
            "any",
            "ordinary",
            {"first_day": date(2026, 2, 1), "last_day": date(2026, 2, 28)},
            "prescription.bad_limits: the prescription ends on 2026-02-28, before 2026-03-02, when it was written",
        ),
        ("DE", "narcotic", {}, "on their official form: no pharmacy could fill this (BtMVV § 8)"),
        ("DE", "t-prescription", {"first_day": date(2026, 4, 1)}, "prescription.bad_limits"),
        ("DE", "ordinary", {"products": (GERMAN_PRODUCT + "012345678",)}, "it must have 8 digits"),
        ("DE", "ordinary", {"products": (GERMAN_PRODUCT + "1234567X",)}, "prescription.bad_product_number"),
    ],
)
def test_a_prescription_that_breaks_a_rule_is_rejected_with_that_rule(
    country: str, category: str, other: dict[str, Any], told: str
) -> None:
    assert told in refused(country, category, **other)


def test_an_expired_prescription_cannot_be_issued() -> None:
    end_ms = limits("DE").until_ms
    limits_of(prescription(), rules_of("DE"), now_ms=end_ms - 1)
    with pytest.raises(Refused, match=r"prescription\.past_its_end"):
        limits_of(prescription(), rules_of("DE"), now_ms=end_ms)


# --- files of rules -------------------------------------------------------------------------------------------------


def test_every_built_in_kind_has_a_legal_source_and_can_be_selected() -> None:
    known = form.shipped()
    assert {"any", "DE", "GB", "US"} <= {*known}
    for rules in known.values():
        assert len({kind.name for kind in rules.kinds}) == len(rules.kinds)
        for kind in rules.kinds:
            assert all(source.rule and source.says and source.read_at for source in kind.sources)
            assert kind.sources
            assert rules.kind_of({mark for one in kind.found_by for mark in one[:1]}) == kind


@pytest.mark.parametrize(
    ("change", "told"),
    [
        ({"form": 2}, "format version is newer"),
        ({"zone": "Europe/Atlantis"}, "Atlantis"),
        ({"zone": "../../etc/passwd"}, "prescription.bad_rules"),
        ({"kinds": []}, "$.kinds"),
        ({"refils": 1}, "refils"),
        (
            {"kinds": [{"name": "a", "title": "A", "valid": {"days": 1}, "found_by": [["x"]]}]},
            "the last kind is the default",
        ),
    ],
)
def test_an_invalid_rules_file_is_rejected_with_the_location_of_the_error(
    change: dict[str, Any], told: str
) -> None:
    written = json.loads((Path(form.__file__).parent / "de.json").read_text(encoding="utf-8"))
    with pytest.raises(Refused, match=r"prescription\.bad_rules") as caught:
        form.read(json.dumps(written | change).encode())
    assert told in str(caught.value)


async def test_adopted_rules_override_the_built_in_ones() -> None:
    written = json.loads((Path(form.__file__).parent / "de.json").read_text(encoding="utf-8"))
    async with network() as care:
        before = await rules_in_force(care.west.rpc, "DE")
        assert (before.rules, before.document) == (rules_of("DE"), None)
        assert "not adopted prescription.de" in before.source
        written["title"] = "Germany, as we decided"
        await adopt(care, json.dumps(written).encode(), 1)
        found = await rules_in_force(care.west.rpc, "de")
        assert found.rules.title == "Germany, as we decided"
        assert "version 1" in found.source
        await adopt(care, b"{}", 2)
        assert await code_of(rules_in_force(care.west.rpc, "DE")) == "prescription.bad_rules"


async def adopt(care: Any, content: bytes, version: int) -> None:
    """By the institutions that run a validator here."""
    digest, _ = await documents.publish(care.north, content, "prescription.de", version, "application/json")
    await care.tick()
    for who in (care.north, care.south, care.west):
        assert await code_of(documents.adopt(who, "prescription.de", digest)) in (
            "ok",
            "governance.no_validator",
        )
    await care.tick()


def test_substitution_is_always_allowed_where_doctors_prescribe_by_substance() -> None:
    assert limits("GB", may_substitute=False).may_substitute
    assert not limits("DE", may_substitute=False).may_substitute
