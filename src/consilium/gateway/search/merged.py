"""Extend a search for a patient's records to the accounts that staff have merged with the patient's account."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from consilium.database.staff_merges import MergedPatient
from consilium.gateway.charts.chart import Charts, OpenChart
from consilium.gateway.charts.merged import with_merged
from consilium.gateway.core import request_facts
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.gate.gate import Gate
from consilium.gateway.search import index
from consilium.gateway.search.predicates import equal_to
from consilium.gateway.search.query import Comparison, Criterion, Query


async def with_merged_accounts(
    source: Charts, gate: Gate, requester: FhirRequester, charts: Sequence[OpenChart], query: Query
) -> tuple[Sequence[OpenChart], Query]:
    """Add the merged charts that the requester may read, and let a reference to one account match the others.

    Each record keeps its own reference, so that a client which updates the record does not move it.
    """
    patients = await gate.merged_patients(requester, [chart.patient for chart in charts])
    if not patients:
        return charts, query
    charts_by_account = {chart.patient: chart for chart in charts}
    for chart in charts:
        if chart.patient in patients and not charts_by_account.keys() >= {*patients[chart.patient].accounts}:
            for merged_chart in await with_merged(source, gate, requester, chart):
                charts_by_account.setdefault(merged_chart.patient, merged_chart)
    request_facts.report(patients=list(charts_by_account))
    patients_by_id = {account.hex(): patient for account, patient in patients.items()}
    criteria = [_widened(criterion, patients_by_id) for criterion in query.criteria]
    sorted_charts = [charts_by_account[account] for account in sorted(charts_by_account)]
    return sorted_charts, replace(query, criteria=criteria)


def _widened(criterion: Criterion, patients_by_id: Mapping[str, MergedPatient]) -> Criterion:
    if not isinstance(criterion, Comparison) or criterion.aspect != index.PLAIN:
        return criterion
    keys = [predicate.exact for predicate in criterion.predicates if isinstance(predicate.exact, tuple)]
    added_predicates = [
        equal_to(("Patient", account.hex()))
        for resource_type, resource_id in (keys if "Patient" in criterion.parameter.leads_to else ())
        if resource_type in ("", "Patient") and resource_id in patients_by_id
        for account in patients_by_id[resource_id].accounts
    ]
    return replace(criterion, predicates=(*criterion.predicates, *added_predicates))
