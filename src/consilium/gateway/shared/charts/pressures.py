"""Derive a systolic and a diastolic Observation from a converted blood pressure panel.

Some programs search for `code=8480-6`, and others expect one US Core panel. The chart stores only the panel, so stored
panels need no migration, and a correction or an erasure has one record to change.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from consilium.formats.us_core import blood_pressure
from consilium.gateway.shared.charts.chart import Entry

_SUFFIXES: Final = dict(zip(blood_pressure.HALVES, ("-systolic", "-diastolic"), strict=True))


def halves_of(panel: Entry) -> list[Entry]:
    """Return a panel's derived Observations. They have its record, so the same access rules apply to them."""
    halves = []
    for code, half in blood_pressure.split(panel.resource).items():
        half["id"] = panel.id + _SUFFIXES[code]
        half["meta"] = {name: value for name, value in half.get("meta", {}).items() if name != "profile"}
        half["derivedFrom"] = [{"reference": f"Observation/{panel.id}"}, *half.get("derivedFrom", ())]
        halves.append(replace(panel, id=half["id"], resource=half, body=b""))
    return halves


def panel_id(resource_id: str) -> str:
    """Return the id of a derived Observation's panel. Any other id is returned unchanged."""
    return resource_id.rpartition("-")[0] if resource_id.endswith(tuple(_SUFFIXES.values())) else resource_id
