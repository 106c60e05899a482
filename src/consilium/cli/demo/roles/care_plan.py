"""The main patient's care plan, which the records of all three of her hospitals help to complete."""

from __future__ import annotations

from datetime import timedelta
from typing import Final

from consilium.appkit.demo_network import DemoNetwork, DemoRole
from consilium.formats import dates

ROLES: Final[tuple[DemoRole, ...]] = ()
STARTED_DAYS_AGO: Final = 185
"""The plan begins just before her last visit to St. Anna. It asks her to collect amlodipine once that is prescribed."""


async def seed(demo: DemoNetwork) -> None:
    """Apply the example plan for hypertension as the demo's doctor."""
    patient = demo.patients[0]
    start = dates.day_of(patient.session.clock_ms) - timedelta(days=STARTED_DAYS_AGO)
    query = f"subject=Patient/{patient.account.hex()}&periodStart={start}&action=collect-amlodipine"
    draft = await demo.request("doctor", "GET", f"/fhir/PlanDefinition/hypertension/$apply?{query}")
    await demo.request("doctor", "POST", "/fhir/CarePlan", draft | {"status": "active"})
