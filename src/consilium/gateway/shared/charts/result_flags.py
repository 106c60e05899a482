"""Tell the portal which results an institution's own limits and flags rank differently than their senders do."""

from __future__ import annotations

from consilium.formats.fhir.values import text
from consilium.formats.results.ranking import ResultRules, agreed_birth_date, measurements_of, rank
from consilium.gateway.shared.charts.chart import OpenChart


def flags_by_record(chart: OpenChart, rules: ResultRules) -> dict[str, list[str]]:
    """Return the flag of each such Observation and of its components, or `""` where nothing differs. This blocks."""
    birth_date = agreed_birth_date(
        text(entry.resource.get("birthDate")) for entry in chart.of_types(["Patient"])
    )
    flags = {}
    for entry in chart.of_types(["Observation"]):
        ranks = [
            (rank(measurement, rules, birth_date), rank(measurement))
            for measurement in measurements_of(entry.resource)
        ]
        if any(own_rank != senders_rank for own_rank, senders_rank in ranks):
            flags[entry.record.hex()] = [
                own_rank.flag if own_rank != senders_rank else "" for own_rank, senders_rank in ranks
            ]
    return flags
