"""Build a delivery's rows by running the offer's SQL on FHIR view on de-identified charts.

Reading a chart is public. The institution therefore reads the charts of all patients who consent to research, and the
view's `where` selects the cohort here, where no other member can see it (docs/adr/0125).
"""

from __future__ import annotations

import asyncio
import hmac
import secrets
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

from consilium.applications.datasets.errors import BAD_DATA
from consilium.applications.datasets.model.delivery import DATA_BYTES_MAX, NAME_BYTES, Row
from consilium.client import RESEARCH, Session, chart_for, in_parts, research
from consilium.formats import Resource, views

CHART_STEPS_MAX: Final = 10_000_000
KEY_BYTES: Final = 32


async def read(session: Session, view: views.View) -> list[Row]:
    """Return the view's rows for all patients who consent to research. Only general records are read.

    Raises:
        Refused: `views.*` if the view fails on a chart, `datasets.bad_data` if the table is too large, or any error
            from reading a chart.
    """
    views.require_deidentified(view)
    year = datetime.fromtimestamp(await session.tip_ms() / 1000, UTC).year
    pseudonym_key, total_bytes = secrets.token_bytes(KEY_BYTES), 0

    async def rows_of(patient: bytes) -> list[Row]:
        nonlocal total_bytes
        chart = await chart_for(session, RESEARCH, patient) or []
        rows = await asyncio.to_thread(rows_in, view, patient, chart, year, pseudonym_key)
        total_bytes += sum(len(cell) + 1 for row in rows for cell in row.values.values())
        if total_bytes > DATA_BYTES_MAX:
            raise BAD_DATA(f"the view selects more than {DATA_BYTES_MAX} bytes")
        return rows

    rows_per_patient = await in_parts(await research.consenting_patients(session), rows_of)
    return [row for rows in rows_per_patient for row in rows]


def rows_in(
    view: views.View, patient: bytes, chart: Sequence[Resource], current_year: int, pseudonym_key: bytes
) -> list[Row]:
    """Return the view's rows for one patient's chart.

    Resource ids become pseudonyms under `pseudonym_key`, which is new for each delivery.
    """

    def pseudonym(resource_id: str) -> str:
        return hmac.digest(pseudonym_key, patient + resource_id.encode(), "sha256")[:NAME_BYTES].hex()

    deidentifier = views.Deidentifier(current_year, pseudonym)
    medications = [resource for resource in chart if resource.get("resourceType") == "Medication"]
    resources = (
        deidentifier.resource(resource, medications)
        for resource in chart
        if resource.get("resourceType") == view.resource
    )
    return [
        Row(patient, dict(zip(view.names, map(views.cell_text, row), strict=True)))
        for row in views.run(view, resources, views.Budget(CHART_STEPS_MAX))
    ]
