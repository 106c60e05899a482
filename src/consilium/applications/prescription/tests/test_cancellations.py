"""What the chart says after an issuer has tried to end a prescription."""

from __future__ import annotations

import json
from decimal import Decimal
from types import SimpleNamespace
from typing import Any

import pytest

from consilium.appkit import filing
from consilium.applications.prescription import client
from consilium.applications.prescription.formats import orders
from consilium.applications.prescription.routes import cancellations
from consilium.applications.prescription.tests.client_fixtures import town
from consilium.applications.prescription.tests.messages import order_for_ada

PATIENT = bytes(range(16))


@pytest.mark.parametrize(("is_by_patient", "chart_status"), [(True, "completed"), (False, "stopped")])
async def test_only_a_prescriber_can_stop_a_prescription_that_was_dispensed_in_full(
    database, monkeypatch: pytest.MonkeyPatch, is_by_patient: bool, chart_status: str
) -> None:
    entries: list[dict[str, Any]] = []

    async def update(_database: Any, _application: str, entry: dict[str, Any]) -> None:
        entries.append(entry)

    monkeypatch.setattr(filing, "update", update)
    async with town() as here:
        request = json.dumps(order_for_ada(PATIENT, here.clinic.clock_ms)).encode()
        ((prescription, limits, _),) = await orders.parse_orders(here.clinic, request, "", None, None)
        slip = (await client.issue(here.clinic, here.doctor, prescription, limits)).slip
        await client.fill(here.linden, slip, amount=Decimal(20))
        context: Any = SimpleNamespace(session=here.clinic, database=database)
        await cancellations.end(context, slip, PATIENT, is_by_patient=is_by_patient)
    assert [entry["status"] for entry in entries] == [chart_status]
