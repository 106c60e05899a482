"""An application continues an allergy list that release ef180154 stored without naming its application."""

from __future__ import annotations

from dataclasses import replace

from consilium.ingest.readers.hl7v2 import identity
from tests.unit.ingest.sources import allergies


async def send_as_released(desk, monkeypatch, message):
    """Store a message's allergies under the references and the shared topic of that release."""
    with monkeypatch.context() as patch:
        make = identity.ResourceKey

        def released(*parts, former=None, **fields):
            return make(*parts, **fields) if former is None else replace(former, is_list=True)

        patch.setattr(identity, "ResourceKey", released)
        await desk.send(message)


def codes(desk):
    return sorted(one["code"]["coding"][0]["code"] for one in desk.road.all("AllergyIntolerance"))


async def test_a_legacy_list_keeps_the_entries_that_a_later_list_omits(desk, monkeypatch):
    await send_as_released(desk, monkeypatch, allergies(8, "PHARMACY", "7980", "1191"))
    released = {one["code"]["coding"][0]["code"]: one["id"] for one in desk.road.all("AllergyIntolerance")}
    kept, omitted = (f"AllergyIntolerance/{released[code]}" for code in ("7980", "1191"))

    await desk.send(allergies(9, "DIET", "2670"))
    assert codes(desk) == ["1191", "2670", "7980"]

    await desk.send(allergies(10, "PHARMACY", "7980", "723"))
    assert desk.road.gone & {kept, omitted} == set()
    assert not desk.road.errors
    *_, last = desk.road.deliveries.values()
    assert kept in {one.version.former for one in last.changes if one.resource and one.version}

    await desk.send(allergies(11, "DIET", "2670", "7980"))
    *_, last = desk.road.deliveries.values()
    assert kept not in {change.reference for change in last.changes}
    assert "723" in codes(desk)
