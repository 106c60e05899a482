"""Find a chart's major problems, and the records that raise an alert in its banner."""

from __future__ import annotations

from consilium.formats.terminology import MEDICATIONS, Concept, References, Tables
from consilium.formats.terminology.chart_lists import alert_of, is_major
from consilium.formats.terminology.resources import medication_of
from consilium.gateway.shared.charts.chart import OpenChart


def highlights_by_record(chart: OpenChart, tables: Tables) -> dict[str, dict[str, bool | str]]:
    """Return `is_major` and `alert` by hexadecimal record id. The portal decides which records are current."""
    references = References(entry.resource for entry in chart.of_types(["Medication"]))
    highlights: dict[str, dict[str, bool | str]] = {}
    for entry in chart.of_types(["Condition", *MEDICATIONS]):
        if is_medicine := entry.type != "Condition":
            medication = medication_of(entry.resource, references)
            concepts = [
                medication.product,
                *medication.ingredients,
                *tables.ingredients_of(medication.product),
            ]
        else:
            concepts = [Concept.of(entry.resource.get("code"))]
        is_major_problem = not is_medicine and is_major(concepts[0], tables)
        if (alert := alert_of(concepts, tables, is_medicine=is_medicine)) or is_major_problem:
            highlights[entry.record.hex()] = {"is_major": is_major_problem, "alert": alert}
    return highlights
