"""Find the institution's own patients, and read their Patient resources without opening their charts.

The node decides and logs each read like any read of the institution's own records. A patient whom the ledger hides
from the requester is left out before anything is counted.

The requester may still infer that a hidden patient exists, because the gateway refuses a write that uses her record
number with another person's name and date of birth.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import Final

from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.database.staff_merges import MergedPatient
from consilium.gateway.protocols.bulk.match.lookup_limit import LookupLimit
from consilium.gateway.protocols.ihe.criteria import PatientCriteria
from consilium.gateway.protocols.ihe.merged_patients import with_other_identities
from consilium.gateway.protocols.rest.outcomes import ErrorStatus, HttpError
from consilium.gateway.protocols.writes.pending_writes import PendingWrites
from consilium.gateway.shared.charts.assembly import placeholder_patient
from consilium.gateway.shared.charts.cache import PATIENTS_AT_ONCE
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.gateway.shared.charts.records import read_own_records
from consilium.gateway.shared.charts.scoped_views import scoped
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.disclosures import Disclosure
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.token_limits import covered_patients
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.patient_index import indexed_records
from consilium.ingest.matching.search_terms import Term, identifier_term
from consilium.ingest.validation.patient_identifiers import record_number_keys
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_node_error

CANDIDATES_MAX: Final = 100
"""A search reads the Patient resources of at most this many patients."""
SCANNED_MAX: Final = 500
"""A search takes at most this many accounts from the index, including hidden ones."""
DOMAIN_SAMPLE_MAX: Final = 50
"""The number of patients who are sampled for an identifier domain. The domain is known if the requester may find one of
them.
"""
_MEDICAL_RECORD: Final = {"coding": [{"code": "MR"}]}


class PatientDirectory:
    """The institution's own patients. `systems` are its medical record number systems."""

    def __init__(
        self,
        journal: IntakeJournal,
        pending_writes: PendingWrites,
        gate: Gate,
        lookups: LookupLimit,
        systems: Sequence[str],
    ) -> None:
        self._journal = journal
        self._query = journal.database.query
        self._pending_writes = pending_writes
        self._gate = gate
        self._lookups = lookups
        self.database: Final = journal.database
        self.systems: Final = systems

    async def candidates(
        self, requester: FhirRequester, criteria: PatientCriteria, open_charts: Sequence[OpenChart]
    ) -> list[bytes]:
        """Return the patients who may meet the criteria, and whom the requester may find, with their merged accounts.

        A new search counts against a person's hourly limit, unless it finds only patients in `open_charts`.

        Raises:
            Refused: `gateway.too_costly`, `gateway.too_often` or `gateway.unreachable`.
        """
        indexed_patients = {
            patient
            for groups in (criteria.groups, *criteria.alternatives)
            for patient in await self._query(self._journal.search, groups, SCANNED_MAX)
        }
        patients_by_number = await self._query(self._by_record_number, criteria.identifiers)
        findable_patients = await self.findable(requester, [*indexed_patients, *patients_by_number])
        are_all_open = bool(findable_patients) and {chart.patient for chart in open_charts}.issuperset(
            findable_patients
        )
        # A backend service acts for a whole institution or region.
        if not are_all_open and not requester.automated:
            self._lookups.take_numbers(requester.session.identity, [(criteria.groups, criteria.alternatives)])
        # A patient who has denied any category does not count, because their Patient resource may be in it.
        limited_patients = await self._gate.limited_patients(requester, findable_patients)
        if (
            len(findable_patients) - len(limited_patients) > CANDIDATES_MAX
            or len(indexed_patients) >= SCANNED_MAX
        ):
            raise HttpError(
                "gateway.too_costly",
                f"more than {CANDIDATES_MAX} patients may match",
                ErrorStatus(400, "too-costly"),
                remedy="Add an identifier, a date of birth or another part of the name.",
            )
        return await self.with_merged(requester, findable_patients)

    def count_lookup(self, requester: FhirRequester, search: bytes) -> None:
        """Count a new search against a person's hourly limit. Raises Refused `gateway.too_often`."""
        if not requester.automated:
            self._lookups.take_numbers(requester.session.identity, [search])

    async def findable(self, requester: FhirRequester, patients: Sequence[bytes]) -> list[bytes]:
        """Return the distinct patients whom neither the token nor the ledger hides from the requester."""
        patients_in_scope = covered_patients(requester, patients)
        hidden_patients = await self._gate.hidden_patients(requester, patients_in_scope)
        return sorted(set(patients_in_scope) - hidden_patients)

    async def own_accounts(self, requester: FhirRequester, accounts: Sequence[bytes]) -> list[bytes]:
        """Return the accounts that are the institution's own patients, and that the requester may find."""
        return await self.findable(
            requester,
            [account for account in accounts if await self._query(self._journal.find_person, account)],
        )

    async def findable_charts(self, requester: FhirRequester, charts: Sequence[OpenChart]) -> list[OpenChart]:
        """Return the charts of findable patients. A chart can still be cached after a denial has begun."""
        findable_patients = set(await self.findable(requester, [chart.patient for chart in charts]))
        return [chart for chart in charts if chart.patient in findable_patients]

    async def unknown_domains(
        self, requester: FhirRequester, domains: Collection[str], charts: Sequence[OpenChart]
    ) -> set[str]:
        """Return the identifier systems that are neither configured nor used by any Patient that the requester may
        find.
        """
        unknown_systems = set(domains) - {IDENTITY_SYSTEM, *self.systems}
        unknown_systems -= {
            identifier.get("system")
            for chart in charts
            for entry in chart.of_types(["Patient"])
            for identifier in entry.resource.get("identifier", ())
        }
        for domain in sorted(unknown_systems):
            sample_patients = await self._query(
                self._journal.search, [[identifier_term(domain, "")]], DOMAIN_SAMPLE_MAX
            )
            if await self.findable(requester, sample_patients):
                unknown_systems.remove(domain)
        return unknown_systems

    async def demographics(
        self, requester: FhirRequester, patients: Sequence[bytes], *, current_only: bool = False
    ) -> list[OpenChart]:
        """Return charts with only the institution's own Patient resources. Patients without one are omitted.

        If a Patient resource could not be retrieved, its chart is empty and incomplete. A caller that needs
        no version numbers passes `current_only`, so that the patient's log does not count earlier versions as read.

        Raises:
            Refused: `gateway.unreachable`.
        """
        semaphore = asyncio.Semaphore(PATIENTS_AT_ONCE)

        async def read(patient: bytes) -> OpenChart:
            async with semaphore:
                chart = await scoped(await self._read(requester, patient, current_only), requester.scopes)
                return await self._pending_writes.with_writes(requester, chart)

        try:
            charts = await asyncio.gather(*map(read, patients))
        except Refused as refusal:
            if not is_node_error(refusal):
                raise
            raise Refused("gateway.unreachable", str(refusal)) from None
        incomplete_patients = {chart.patient for chart in charts if chart.is_incomplete}
        # A warning would reveal a denial.
        incomplete_patients -= await self._gate.limited_patients(requester, incomplete_patients)
        return [
            OpenChart(
                chart.patient,
                patient_entries,
                chart.until_ms,
                is_incomplete=chart.patient in incomplete_patients,
                has_lost_records=chart.has_lost_records and chart.patient in incomplete_patients,
            )
            for chart in charts
            if (patient_entries := [entry for entry in chart.of_types(["Patient"]) if entry.record])
            or chart.patient in incomplete_patients
        ]

    async def survivors(self, requester: FhirRequester, accounts: Collection[bytes]) -> dict[bytes, bytes]:
        """Map each account to the one that survives its merges, as `Gate.survivors` does."""
        return await self._gate.survivors(requester, accounts)

    async def with_merged(self, requester: FhirRequester, accounts: Sequence[bytes]) -> list[bytes]:
        """Add the findable accounts that staff have merged with these."""
        patients = await self._merged_patients(requester, accounts)
        merged_accounts = {account for patient in patients.values() for account in patient.accounts}
        added_accounts = sorted(merged_accounts.difference(accounts))
        return [*accounts, *(await self.findable(requester, added_accounts) if added_accounts else ())]

    async def identified(self, requester: FhirRequester, charts: Sequence[OpenChart]) -> list[OpenChart]:
        """Give the Patient of each merged account the identifiers and names that the person's other accounts have."""
        patients = await self._merged_patients(requester, [chart.patient for chart in charts])
        if not patients:
            return list(charts)
        accounts = await self.with_merged(requester, list(patients))
        charts_by_account = {chart.patient: chart for chart in charts if chart.patient in patients}
        unread_accounts = [account for account in accounts if account not in charts_by_account]
        for chart in await self.demographics(requester, unread_accounts, current_only=True):
            charts_by_account[chart.patient] = chart
        entries_by_disclosure = {
            Disclosure(entry.type, entry.patient, entry.record, entry): entry
            for chart in charts_by_account.values()
            for entry in chart.of_types(["Patient"])
            if entry.record and entry.author == self._pending_writes.institution
        }
        withheld = await self._gate.withheld(requester, entries_by_disclosure, is_search=True)
        entries = [entry for disclosure, entry in entries_by_disclosure.items() if disclosure not in withheld]

        def identify(chart: OpenChart, patient: MergedPatient) -> OpenChart:
            other_accounts = set(patient.accounts) - {chart.patient}
            return with_other_identities(
                chart, patient, [entry for entry in entries if entry.patient in other_accounts]
            )

        return [
            identify(chart, patients[chart.patient]) if chart.patient in patients else chart
            for chart in charts
        ]

    async def _merged_patients(
        self, requester: FhirRequester, accounts: Collection[bytes]
    ) -> dict[bytes, MergedPatient]:
        return await self._gate.merged_patients(requester, accounts) if requester.patient is None else {}

    async def describe(self, requester: FhirRequester, patient: bytes) -> Entry:
        """Return the institution's own Patient, or only the ledger id if the requester cannot read one now."""
        try:
            charts = await self.demographics(requester, await self.findable(requester, [patient]))
            charts = await self.identified(requester, charts)
        except Refused:  # A match must also succeed if the node is unreachable or refuses the read.
            charts = []
        patient_entry = charts[0].find("Patient", patient.hex()) if charts else None
        return patient_entry or placeholder_patient(patient)

    async def _read(self, requester: FhirRequester, patient: bytes, current_only: bool) -> OpenChart:
        record_ids = await self._query(self._journal.patient_records, patient)
        record_ids = record_ids or await self._query(indexed_records, self.database, patient)
        # Earlier releases did not note the types of records, so any of theirs can be the Patient.
        record_ids = record_ids or {
            journal_record.record
            for journal_record in await self._query(self._journal.recorded, patient)
            if not journal_record.kind
        }
        chart = await read_own_records(
            requester, patient, self._pending_writes.institution, record_ids, current_only=current_only
        )
        return replace(
            chart, only_types=frozenset({"Patient"})
        )  # No accepted write of another type is added.

    def _by_record_number(self, identifiers: Sequence[Term]) -> list[bytes]:
        """Find patients by record number, which also works for those who are not in the index."""
        record_numbers = [
            {"type": _MEDICAL_RECORD, "system": term.system, "value": term.value} for term in identifiers
        ]
        keys = record_number_keys(record_numbers, self.systems)
        return [person.identity for key in keys for person in self._journal.known_by(key)]
