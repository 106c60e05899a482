"""The gateway's implementation of `appkit.patient_registry.PatientRegistry`."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, Literal

from consilium.appkit.patient_registry import DuplicatePage, RegisteredPatient
from consilium.client.events import wait_until_visible
from consilium.client.rpc.disclosure_log import NAME_LOOKUP
from consilium.formats.fhir.values import parts, text
from consilium.gateway.protocols.ihe.backfill import IndexBackfill
from consilium.gateway.protocols.ihe.directory import PatientDirectory
from consilium.gateway.protocols.rest.responses import encode
from consilium.gateway.protocols.writes.steps import authors_meta
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.disclosures import Disclosure
from consilium.gateway.shared.gate.gate import Gate
from consilium.ingest.matching import duplicates
from consilium.ingest.matching.corrected_details import CORRECTIONS_BASE
from consilium.ingest.matching.patient_matching import OperatorChoice
from consilium.ingest.queue.api import Change, IngestionBatch, IngestionQueue, QueuedBatchStatus
from consilium.ingest.validation.conditions import Condition
from consilium.ingest.validation.patient_identifiers import record_number_keys
from consilium.ledger.errors import Refused

MATCHES_MAX: Final = 10
PAIRS_PER_PAGE: Final = 20
CORRECTION_REASON: Final = "Staff have corrected the registration."


@dataclass(frozen=True, slots=True)
class GatewayPatientRegistry:
    """The register as one requester sees it. `PatientRegistry` documents the methods."""

    directory: PatientDirectory
    gate: Gate
    queue: IngestionQueue
    requester: FhirRequester
    backfill: IndexBackfill | None

    async def find(self, account: bytes) -> RegisteredPatient | None:
        """Return one patient."""
        return (await self._read(await self.directory.own_accounts(self.requester, [account]))).get(account)

    async def likely_matches(self, resource: Mapping[str, Any]) -> list[RegisteredPatient]:
        """Return the patients who resemble a Patient."""
        database = self.directory.database
        self.directory.count_lookup(self.requester, encode(resource))
        accounts = [
            match.account for match in await database.query(duplicates.matches_of, database, resource)
        ]
        findable = await self.directory.findable(self.requester, accounts)
        return list(
            (
                await self._read([account for account in accounts if account in findable][:MATCHES_MAX])
            ).values()
        )

    async def correct(self, patient: RegisteredPatient, resource: Mapping[str, Any]) -> None:
        """Queue the new version directly, because the endpoint's writer would open the whole chart.

        The route's time limit bounds the wait.
        """
        requester, content = (
            self.requester,
            {**resource, "id": patient.account.hex(), "meta": authors_meta(resource)},
        )
        raw = encode({name: value for name, value in content.items() if value not in ({}, [])})
        change = Change(
            f"{CORRECTIONS_BASE}/Patient/{patient.account.hex()}",
            raw,
            condition=Condition(is_update=True, record=patient.record),
        )
        key = hashlib.sha256(
            self.directory.database.lookup("registry.correction", patient.record, raw)
        ).digest()
        choice = OperatorChoice(patient.account, reason=CORRECTION_REASON)
        await self.queue.take(
            IngestionBatch(key, f"FHIR {requester.sender.hex()}", (change,), requester.session, choice)
        )
        request_facts.report(patients=[patient.account])
        batch = await self.queue.settled(key)
        if batch is not None and batch.status is QueuedBatchStatus.REFUSED:
            raise Refused(batch.code, "the correction waits in the review queue")
        await wait_until_visible(requester.session.rpc)

    async def duplicates(self, grade: Literal["probable", "possible"], before: int | None) -> DuplicatePage:
        """Return a page of the worklist."""
        database = self.directory.database
        pairs, next_before = await database.query(
            duplicates.open_pairs, database, grade, before, PAIRS_PER_PAGE
        )
        accounts = [account for pair in pairs for account in pair.accounts]
        findable = set(await self.directory.findable(self.requester, accounts))
        shown_pairs = [
            (first, second)
            for _, (first, second) in pairs
            if {first, second} <= findable and second not in await self.gate.linked_accounts(first)
        ]
        patients = await self._read(list({account for pair in shown_pairs for account in pair}))
        is_indexed = self.backfill is None or await self.backfill.is_complete()
        return DuplicatePage(
            [
                (patients[first], patients[second])
                for first, second in shown_pairs
                if {first, second} <= patients.keys()
            ],
            next_before,
            is_indexed and await database.query(duplicates.is_complete, database),
        )

    async def dismiss(self, first: RegisteredPatient, second: RegisteredPatient) -> None:
        """Remember that two patients are different people."""
        database = self.directory.database
        await database.run(duplicates.dismiss, database, first.account, second.account)

    async def _read(self, accounts: Sequence[bytes]) -> dict[bytes, RegisteredPatient]:
        """Read the Patient resources of findable accounts, in their order."""
        charts = await self.directory.demographics(self.requester, accounts, current_only=True)
        for chart in charts:
            if chart.is_incomplete and not chart.has_lost_records:
                raise chart.incompleteness_error()  # An outage must not look as if nobody matched.
        entries = {
            Disclosure(entry.type, entry.patient, entry.record, entry): entry
            for chart in charts
            if (entry := chart.find("Patient", chart.patient.hex())) is not None
        }
        withheld = await self.gate.withheld(self.requester, list(entries), is_search=True)
        patients = {
            entry.patient: RegisteredPatient(
                entry.patient, entry.record, entry.resource, self._numbers(entry.resource)
            )
            for disclosure, entry in entries.items()
            if disclosure not in withheld
        }
        request_facts.report_access(source=NAME_LOOKUP, read=patients)
        return patients

    def _numbers(self, patient: Mapping[str, Any]) -> tuple[str, ...]:
        return tuple(
            text(identifier.get("value"))
            for identifier in parts(patient.get("identifier"))
            if record_number_keys([identifier], self.directory.systems) or record_number_keys([identifier])
        )
