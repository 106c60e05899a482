"""Fixtures and sample data that `test_terms.py` shares with other test modules."""

from __future__ import annotations

import json
from typing import Any

from consilium.applications.claims.model.plan_terms import Plan, read


def plan(*services: dict[str, Any], **other: Any) -> Plan:
    """A plan with these entries; without one it pays 80 percent of everything."""
    known = {"form": 1, "name": "Example", "version": 1, "from": "2026-01-01", "currency": "USD"}
    entries = [{"title": "Some", "pays_percent": 80} | one for one in services or ({},)]
    return read(json.dumps(known | {"services": entries} | other).encode())
