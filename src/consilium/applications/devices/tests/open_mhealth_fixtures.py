"""Fixtures and sample data that `test_open_mhealth.py` shares with other test modules."""

from __future__ import annotations

NOON = {"date_time": "2026-03-02T12:00:00Z"}
GLUCOSE = {"blood_glucose": {"value": 95, "unit": "mg/dL"}, "effective_time_frame": NOON}
HEADER = {
    "id": "one",
    "creation_date_time": "2026-03-02T12:01:00Z",
    "schema_id": {"namespace": "omh", "name": "blood-glucose", "version": "3.0"},
}
