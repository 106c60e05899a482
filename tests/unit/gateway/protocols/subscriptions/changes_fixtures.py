"""Fixtures and sample data that `test_changes.py` shares with other test modules."""

from __future__ import annotations

import json

from consilium.gateway.shared.charts.assembly import ChartRecord
from tests.unit.gateway.endpoints import HOSPITAL, RECORDED_MS


def result(record: bytes, code: str = "2823-3", **more) -> ChartRecord:
    resource = {
        "resourceType": "Observation",
        "status": "final",
        "code": {"coding": [{"code": code}]},
        **more,
    }
    return ChartRecord(record * 16, HOSPITAL, RECORDED_MS, json.dumps(resource).encode(), "Observation")
