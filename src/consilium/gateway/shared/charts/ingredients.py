"""Look up the ingredients of a chart's medications, so that a medication list can match a brand with its substance."""

from __future__ import annotations

from consilium.formats.terminology import MEDICATIONS, References, Tables
from consilium.formats.terminology.resources import medication_of
from consilium.gateway.shared.charts.chart import Entry, OpenChart


def ingredients_by_entry(chart: OpenChart, tables: Tables | None) -> dict[Entry, tuple[str, ...]]:
    """Return the ingredients of each medication that the drug tables list, as names in lower case or else as codes.

    The first call for new tables blocks while it indexes them.
    """
    if tables is None or not tables.has_drugs:
        return {}
    references = References(entry.resource for entry in chart.of_types(["Medication"]))
    return {
        entry: tuple(str((*ingredient.names, *ingredient.codes)[0]).lower() for ingredient in ingredients)
        for entry in chart.of_types(MEDICATIONS)
        if (ingredients := tables.ingredients_of(medication_of(entry.resource, references).product))
    }
