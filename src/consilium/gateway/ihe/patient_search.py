"""Extend searches to the institution's own patients: `Patient?…`, and `patient.identifier` for any type.

Source: IHE PDQm, ITI-78; IHE MHD, ITI-66 and ITI-67; US Core Patient.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from consilium.gateway.charts.chart import Charts, Entry, OpenChart
from consilium.gateway.core import request_facts
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.ihe.criteria import PatientCriteria, criteria_of, requested_domains
from consilium.gateway.ihe.directory import PatientDirectory
from consilium.gateway.rest.outcomes import ErrorStatus, HttpError
from consilium.gateway.search.index import index_of
from consilium.gateway.search.matching import places
from consilium.gateway.search.pages import Page
from consilium.gateway.search.projection import SUBSETTED
from consilium.gateway.search.query import Comparison, Criterion, Missing, Query, parse
from consilium.gateway.search.routes import SearchScope
from consilium.ledger.errors import Refused

TRANSACTIONS: Final[Mapping[str, str]] = {
    "DocumentReference": "ITI-67",
    "List": "ITI-66",
    "Patient": "ITI-78",
}
_PATIENT_IDENTIFIER: Final = re.compile(r"(?:patient|subject|beneficiary)(?::Patient)?\.identifier")
_LIMITS: Final = ("gateway.too_costly", "gateway.too_often", "gateway.unreachable")
"""The errors that keep a search from covering more than the open charts."""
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
        self, requester: FhirRequester, query: Query, opened: Sequence[OpenChart]
    ) -> SearchScope | None:
        """Return the charts that a search covers, or None if it does not describe a patient.

        Raises:
            Refused: `gateway.not_found` for an unknown identifier domain in a strict search, or as
                `PatientDirectory.candidates`.
        """
        is_direct = query.type == "Patient"
        chained = [
            ("identifier", value) for name, value in query.given if _PATIENT_IDENTIFIER.fullmatch(name)
        ]
        criteria = criteria_of(query.given if is_direct else chained)
        if criteria is not None and not is_direct and not criteria.is_selective:
            criteria = None
        if criteria is None and not (is_direct and opened):
            return None
        opened = await self._directory.findable_charts(requester, opened)
        if criteria is None:
            return SearchScope(opened)
        wanted = _own_criteria(query if is_direct else parse("Patient", chained))
        if is_direct and requester.strict_search:
            await self._require_domains(requester, requested_domains(query.given), opened)
        try:
            found = await self._matching(requester, wanted, criteria, opened)
        except Refused as refusal:
            if refusal.code not in _LIMITS or not opened:
                raise
            if requester.strict_search and not await asyncio.to_thread(_can_answer, opened, wanted, criteria):
                raise
            # Earlier releases searched only the open charts, so that search must still succeed.
            return SearchScope(opened, [_index_warning(refusal)])
        if not is_direct or query.including or len(wanted) < len(query.criteria):
            found = await self._charts.open_many(requester, [one.patient for one in found])
        return SearchScope([*opened, *found])

    def restricted(self, page: Page) -> Page:
        """Remove the identifiers outside the domains that a Patient search has asked for, if it has."""
        domains = requested_domains(page.query.given) if page.query.type == "Patient" else set()
        return replace(page, matches=[_in_domains(one, domains) for one in page.matches]) if domains else page

    async def _matching(
        self,
        requester: FhirRequester,
        wanted: Sequence[Criterion],
        criteria: PatientCriteria,
        opened: Sequence[OpenChart],
    ) -> list[OpenChart]:
        """Return the demographics of the matching or unreadable patients whose charts are not open."""
        candidates = set(await self._directory.candidates(requester, criteria, opened))
        unread = sorted(candidates.difference(one.patient for one in opened))
        charts = await self._directory.demographics(requester, unread)
        return await asyncio.to_thread(
            lambda: [one for one in charts if one.is_incomplete or _has_match(one, wanted)]
        )

    async def _require_domains(
        self, requester: FhirRequester, domains: set[str], opened: Sequence[OpenChart]
    ) -> None:
        if unknown := await self._directory.unknown_domains(requester, domains, opened):
            detail = f"no patient has an identifier in the domain {min(unknown)[:200]}"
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


def _has_match(chart: OpenChart, wanted: Sequence[Criterion]) -> bool:
    return bool(places(chart, index_of(chart, "Patient"), wanted))


def _can_answer(opened: Sequence[OpenChart], wanted: Sequence[Criterion], criteria: PatientCriteria) -> bool:
    """Return whether the open charts are worth searching alone. An empty result could suggest that a patient is new."""
    return any(not criteria.is_selective or _has_match(one, wanted) for one in opened)


def _own_criteria(query: Query) -> list[Criterion]:
    """Return the criteria that the Patient resource alone decides."""
    return [one for one in query.criteria if isinstance(one, Comparison | Missing)]


def _in_domains(entry: Entry, domains: set[str]) -> Entry:
    identifiers = entry.resource.get("identifier", [])
    kept = [one for one in identifiers if one.get("system") in domains]
    if kept == identifiers:
        return entry
    meta = entry.resource.get("meta", {})
    changed = {
        **entry.resource,
        "meta": {**meta, "tag": [*meta.get("tag", ()), SUBSETTED]},
        "identifier": kept,
    }
    return replace(entry, resource={name: part for name, part in changed.items() if part != []}, body=b"")
