"""Extend searches to the institution's own patients: `Patient?…`, and `patient.identifier` for any type.

Source: IHE PDQm, ITI-78; IHE MHD, ITI-66 and ITI-67; US Core Patient.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from consilium.gateway.protocols.ihe.criteria import PatientCriteria, criteria_of, requested_domains
from consilium.gateway.protocols.ihe.directory import PatientDirectory
from consilium.gateway.protocols.rest.outcomes import ErrorStatus, HttpError
from consilium.gateway.protocols.search.index import index_of
from consilium.gateway.protocols.search.matching import matching_positions
from consilium.gateway.protocols.search.pages import Page
from consilium.gateway.protocols.search.projection import SUBSETTED
from consilium.gateway.protocols.search.query import Comparison, Criterion, Missing, Query, parse
from consilium.gateway.protocols.search.routes import SearchScope
from consilium.gateway.shared.charts.chart import Charts, Entry, OpenChart
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ledger.errors import Refused

TRANSACTIONS: Final[Mapping[str, str]] = {
    "DocumentReference": "ITI-67",
    "List": "ITI-66",
    "Patient": "ITI-78",
}
_PATIENT_IDENTIFIER: Final = re.compile(r"(?:patient|subject|beneficiary)(?::Patient)?\.identifier")
_LIMITS: Final = ("gateway.too_costly", "gateway.too_often", "gateway.unreachable")
"""The error codes after which a search cannot use the patient index, and covers only the charts that are already open.
"""
_INDEX_NOT_SEARCHED: Final = (
    "The institution's patient index was not searched, so this result covers only your open charts. Do not conclude "
    "that a patient is new."
)


class PatientSearch:
    """Implements `search.routes.PatientFinder`. `charts` opens whole charts, with the requester's accepted writes."""

    def __init__(self, directory: PatientDirectory, charts: Charts) -> None:
        self._directory = directory
        self._charts = charts

    def begin(self, resource_type: str) -> None:
        """Name the IHE transaction of a search for its audit event."""
        request_facts.report(transaction=TRANSACTIONS.get(resource_type, ""))

    async def charts_for(
        self, requester: FhirRequester, query: Query, open_charts: Sequence[OpenChart]
    ) -> SearchScope | None:
        """Return the charts that a search covers, or None if it does not describe a patient.

        Raises:
            Refused: `gateway.not_found` for an unknown identifier domain in a strict search, or as
                `PatientDirectory.candidates`.
        """
        is_direct = query.type == "Patient"
        chained_parameters = [
            ("identifier", value) for name, value in query.parameters if _PATIENT_IDENTIFIER.fullmatch(name)
        ]
        criteria = criteria_of(query.parameters if is_direct else chained_parameters)
        if criteria is not None and not is_direct and not criteria.is_selective:
            criteria = None
        if criteria is None and not (is_direct and open_charts):
            return None
        open_charts = await self._directory.findable_charts(requester, open_charts)
        if criteria is None:
            return SearchScope(open_charts)
        patient_criteria = _own_criteria(query if is_direct else parse("Patient", chained_parameters))
        if is_direct and requester.strict_search:
            await self._require_domains(requester, requested_domains(query.parameters), open_charts)
        try:
            open_charts, matching_charts = await self._find_matching(
                requester, patient_criteria, criteria, open_charts
            )
        except Refused as refusal:
            if refusal.code not in _LIMITS or not open_charts:
                raise
            if requester.strict_search and not await asyncio.to_thread(
                _can_answer, open_charts, patient_criteria, criteria
            ):
                raise
            # Earlier releases searched only the open charts, so that search must still succeed.
            return SearchScope(open_charts, [_index_warning(refusal)])
        if not is_direct or query.including or len(patient_criteria) < len(query.criteria):
            matching_charts = await self._charts.open_many(
                requester, [chart.patient for chart in matching_charts]
            )
            matching_charts = await self._directory.identified(requester, matching_charts)
        charts = [*open_charts, *matching_charts]
        return SearchScope(
            await self._without_retired(requester, charts, patient_criteria) if is_direct else charts
        )

    async def _without_retired(
        self, requester: FhirRequester, charts: Sequence[OpenChart], patient_criteria: Sequence[Criterion]
    ) -> list[OpenChart]:
        """Leave out a merged account if the surviving account matches too, so that the person is found once."""
        survivors = await self._directory.survivors(requester, [chart.patient for chart in charts])
        replacing_accounts = {survivor for account, survivor in survivors.items() if survivor != account}
        matching_survivors = {
            chart.patient
            for chart in charts
            if chart.patient in replacing_accounts and _has_match(chart, patient_criteria)
        }
        return [
            chart
            for chart in charts
            if chart.patient in matching_survivors or survivors[chart.patient] not in matching_survivors
        ]

    def restricted(self, page: Page) -> Page:
        """If a Patient search requests identifier domains, remove all other identifiers from its results."""
        domains = requested_domains(page.query.parameters) if page.query.type == "Patient" else set()
        return (
            replace(page, matches=[_in_domains(entry, domains) for entry in page.matches])
            if domains
            else page
        )

    async def _find_matching(
        self,
        requester: FhirRequester,
        patient_criteria: Sequence[Criterion],
        criteria: PatientCriteria,
        open_charts: Sequence[OpenChart],
    ) -> tuple[list[OpenChart], list[OpenChart]]:
        """Return the open charts, and the demographics of the other matching or unreadable patients. The candidates
        among both have the identifiers of their merged accounts.
        """
        try:
            candidate_patients = await self._directory.candidates(requester, criteria, open_charts)
        except Refused as refusal:
            # Many names begin with a short name such as Li, which must still be found.
            whole_names = criteria.without_prefixes()
            if refusal.code != "gateway.too_costly" or whole_names == criteria:
                raise
            if not (
                candidate_patients := await self._directory.candidates(requester, whole_names, open_charts)
            ):
                raise
        unopened_patients = sorted(set(candidate_patients).difference(chart.patient for chart in open_charts))
        charts = await self._directory.demographics(requester, unopened_patients)
        open_candidates = [chart for chart in open_charts if chart.patient in candidate_patients]
        identified_charts = {
            chart.patient: chart
            for chart in await self._directory.identified(requester, [*open_candidates, *charts])
        }
        charts = [identified_charts[chart.patient] for chart in charts]
        matching_charts = await asyncio.to_thread(
            lambda: [chart for chart in charts if chart.is_incomplete or _has_match(chart, patient_criteria)]
        )
        return [identified_charts.get(chart.patient, chart) for chart in open_charts], matching_charts

    async def _require_domains(
        self, requester: FhirRequester, domains: set[str], open_charts: Sequence[OpenChart]
    ) -> None:
        if unknown_domains := await self._directory.unknown_domains(requester, domains, open_charts):
            detail = f"no patient has an identifier in the domain {min(unknown_domains)[:200]}"
            status = ErrorStatus(404, "not-found", severity="warning")
            raise HttpError("gateway.not_found", detail, status, remedy="targetSystem not found")


def _index_warning(refusal: Refused) -> dict[str, Any]:
    """Return the Bundle entry that says why a search covered only the open charts."""
    issue = {
        "severity": "warning",
        "code": "incomplete",
        "details": {"text": _INDEX_NOT_SEARCHED},
        "diagnostics": f"{refusal.code}: {refusal.words}",
    }
    outcome = {"resourceType": "OperationOutcome", "id": "incomplete-index", "issue": [issue]}
    return {"resource": outcome, "search": {"mode": "outcome"}}


def _has_match(chart: OpenChart, patient_criteria: Sequence[Criterion]) -> bool:
    return bool(matching_positions(chart, index_of(chart, "Patient"), patient_criteria))


def _can_answer(
    open_charts: Sequence[OpenChart], patient_criteria: Sequence[Criterion], criteria: PatientCriteria
) -> bool:
    """Return whether a search of only the open charts gives a useful result.

    An empty result is not useful, because it could wrongly suggest that a patient is new.
    """
    return any(not criteria.is_selective or _has_match(chart, patient_criteria) for chart in open_charts)


def _own_criteria(query: Query) -> list[Criterion]:
    """Return the search criteria that can be evaluated on the Patient resource alone."""
    return [criterion for criterion in query.criteria if isinstance(criterion, Comparison | Missing)]


def _in_domains(entry: Entry, domains: set[str]) -> Entry:
    identifiers = entry.resource.get("identifier", [])
    matching_identifiers = [identifier for identifier in identifiers if identifier.get("system") in domains]
    if matching_identifiers == identifiers:
        return entry
    meta = entry.resource.get("meta", {})
    subsetted_resource = {
        **entry.resource,
        "meta": {**meta, "tag": [*meta.get("tag", ()), SUBSETTED]},
        "identifier": matching_identifiers,
    }
    return replace(
        entry,
        resource={name: element for name, element in subsetted_resource.items() if element != []},
        body=b"",
    )
