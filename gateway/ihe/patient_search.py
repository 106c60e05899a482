"""Extend searches to the institution's own patients: `Patient?…`, and `patient.identifier` for any type.

Source: IHE PDQm, ITI-78; IHE MHD, ITI-66 and ITI-67; US Core Patient.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final

from consilium.gateway.charts.chart import Charts, Entry, OpenChart
from consilium.gateway.core import request_facts
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.ihe.criteria import PatientCriteria, criteria_of, requested_domains
from consilium.gateway.ihe.directory import PatientDirectory, TooManyPatients
from consilium.gateway.rest.outcomes import ErrorStatus, HttpError
from consilium.gateway.search.index import index_of
from consilium.gateway.search.matching import places
from consilium.gateway.search.pages import Page
from consilium.gateway.search.projection import SUBSETTED
from consilium.gateway.search.query import Comparison, Missing, Query, parse

TRANSACTIONS: Final[Mapping[str, str]] = {
    "DocumentReference": "ITI-67",
    "List": "ITI-66",
    "Patient": "ITI-78",
}
_PATIENT_IDENTIFIER: Final = re.compile(r"(?:patient|subject|beneficiary)(?::Patient)?\.identifier")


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
    ) -> list[OpenChart] | None:
        """Return the charts that a search covers, or None if it does not describe a patient.

        Raises:
            Refused: `gateway.not_found` for an unknown identifier domain, or as `PatientDirectory.candidates`.
        """
        if query.type == "Patient":
            criteria = criteria_of(query.given)
            return None if criteria is None else await self._patients(requester, query, criteria, opened)
        given = [("identifier", value) for name, value in query.given if _PATIENT_IDENTIFIER.fullmatch(name)]
        if (criteria := criteria_of(given)) is None or not criteria.is_selective:
            return None
        found = await self._matching(requester, parse("Patient", given), criteria, opened)
        return [*opened, *await self._charts.open_many(requester, [one.patient for one in found])]

    def restricted(self, page: Page) -> Page:
        """Remove the identifiers outside the domains that a Patient search has asked for, if it has."""
        domains = requested_domains(page.query.given) if page.query.type == "Patient" else set()
        return replace(page, matches=[_in_domains(one, domains) for one in page.matches]) if domains else page

    async def _patients(
        self, requester: FhirRequester, query: Query, criteria: PatientCriteria, opened: Sequence[OpenChart]
    ) -> list[OpenChart]:
        await self._require_domains(requester, requested_domains(query.given), opened)
        findable = set(await self._directory.findable(requester, [one.patient for one in opened]))
        opened = [one for one in opened if one.patient in findable]
        try:
            found = await self._matching(requester, query, criteria, opened)
        except TooManyPatients:
            if criteria.is_selective or not opened:
                raise
            # Earlier releases searched only the open charts, so such a search must still succeed.
            return [replace(one, is_incomplete=True) for one in opened]
        if query.including or len(_own_criteria(query)) < len(query.criteria):
            found = await self._charts.open_many(requester, [one.patient for one in found])
        return sorted([*opened, *found], key=lambda one: one.patient)  # Every page needs the same order.

    async def _matching(
        self, requester: FhirRequester, query: Query, criteria: PatientCriteria, opened: Sequence[OpenChart]
    ) -> list[OpenChart]:
        """Return the demographics of the matching or unreadable patients whose charts are not open."""
        candidates = set(await self._directory.candidates(requester, criteria, opened))
        unread = sorted(candidates.difference(one.patient for one in opened))
        charts, wanted = await self._directory.demographics(requester, unread), _own_criteria(query)
        return await asyncio.to_thread(
            lambda: [
                one for one in charts if one.is_incomplete or places(one, index_of(one, "Patient"), wanted)
            ]
        )

    async def _require_domains(
        self, requester: FhirRequester, domains: set[str], opened: Sequence[OpenChart]
    ) -> None:
        if unknown := await self._directory.unknown_domains(requester, domains, opened):
            detail = f"no patient has an identifier in the domain {min(unknown)[:200]}"
            status = ErrorStatus(404, "not-found", severity="warning")
            raise HttpError("gateway.not_found", detail, status, remedy="targetSystem not found")


def _own_criteria(query: Query) -> list[Comparison | Missing]:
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
