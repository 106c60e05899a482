"""Decide which filed entries a member of staff may see before the ledger has them.

Such an entry has no compartment yet, so the gateway classifies it as the import will, and applies the patient's denials
and the reader's roles to its categories.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from consilium.client.documents.overrides import is_hidden_override
from consilium.contracts.kernel.classes import GENERAL
from consilium.gateway.protocols.writes.store import AcceptedVersion
from consilium.gateway.shared.charts.chart import OpenChart
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.queued.access import DeniedCategories
from consilium.ingest.intake_classifier import ImportClassifier
from consilium.ingest.queue.patients import document, minimal_patient
from consilium.ingest.validation.bundle import Entry
from consilium.ingest.validation.sender_addresses import sender_base
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_node_error

_CLASSIFIED: Final = "classified filed entries"


class FiledEntryPolicy:
    """Applies the access policy to filed entries."""

    def __init__(self, classifier: ImportClassifier, denied_categories: DeniedCategories) -> None:
        self._classifier: Final = classifier
        self._denied_categories: Final = denied_categories

    async def readable(
        self, requester: FhirRequester, chart: OpenChart, versions: Sequence[AcceptedVersion]
    ) -> list[AcceptedVersion]:
        """Return the versions that the patient has not denied, each with its categories.

        Raises:
            Refused: `gateway.unreachable` or `rpc.*`.
        """
        denied = (await self._denied_categories(requester, [chart.patient])).get(chart.patient, frozenset())
        if GENERAL in denied:
            return []
        versions = [version for version in versions if not _is_hidden_override(version, requester, chart)]
        key = tuple(version.record for version in versions)
        cached_key, classified = chart.index.get(_CLASSIFIED, (None, ()))
        if cached_key != key:
            try:
                classified = await self._classify(chart, versions)
            except Refused as refusal:
                if denied or not requester.access.is_unlimited or not is_node_error(refusal):
                    raise
                return list(
                    versions
                )  # No category is hidden from this reader, so an outage need not hide them.
            chart.index[_CLASSIFIED] = key, classified
        return [version for version in classified if denied.isdisjoint(version.categories)]

    async def _classify(self, chart: OpenChart, versions: Sequence[AcceptedVersion]) -> list[AcceptedVersion]:
        entries = [
            Entry(
                index,
                f"{sender_base(version.sender)}/{version.kind}/{version.id}",
                version.kind,
                version.id,
                (0, len(version.original)),
                version.original,
            )
            for index, version in enumerate(versions)
        ]
        person = chart.find("Patient", chart.patient.hex())
        prepared = await self._classifier.prepare(
            document(minimal_patient(chart.patient).person, entries).bundle,
            chart.patient,
            str(person.resource.get("birthDate", "")) if person else "",
        )
        return [
            msgspec.structs.replace(version, categories=classification.classes)
            for version, classification in zip(versions, prepared.classified, strict=True)
        ]


def _is_hidden_override(version: AcceptedVersion, requester: FhirRequester, chart: OpenChart) -> bool:
    return version.kind == "DetectedIssue" and is_hidden_override(
        msgspec.json.decode(version.original),
        requester.session.identity,
        {entry.record.hex() for entry in chart},
    )
