"""Find the account that a DICOM Patient ID names, and check that a file's demographics are that patient's."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

from consilium.formats.person_matching.check import IdentityCheck, check_identity, check_people
from consilium.gateway.protocols.applications.context import Services
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.search_terms import identifier_term
from consilium.ingest.readers.hl7v2.syntax.datatypes import universal_authority
from consilium.ingest.validation.authorities import named_authority
from consilium.ingest.validation.patient_identifiers import is_placeholder_number, record_number_keys
from consilium.ledger.errors import Refused

CANDIDATES_MAX: Final = 16
_ACCOUNT: Final = re.compile(r"(?:[0-9a-f]{32}){1,2}")
_MEDICAL_RECORD: Final = {"coding": [{"code": "MR"}]}


class PatientFinder:
    """Looks up the institution's registered patients. An image never creates an account."""

    def __init__(self, services: Services, journal: IntakeJournal) -> None:
        self._services = services
        self._journal = journal

    async def named(self, patient_id: str, issuers: Sequence[str]) -> bytes | None:
        """Return the account for a query's Patient ID, or None. Raises Refused `gateway.bad_request`."""
        accounts, is_exact = await self._services.database.query(self._candidates, patient_id, issuers)
        if issuers and not is_exact:
            return None
        if len(accounts := await self._services.gate.one_per_patient(accounts)) > 1:
            raise Refused(
                "gateway.bad_request", "several patients have this PatientID, so add IssuerOfPatientID"
            )
        return next(iter(accounts), None)

    async def match(
        self,
        requester: FhirRequester,
        patient_id: str,
        issuers: Sequence[str],
        demographics: Mapping[str, Any],
    ) -> bytes:
        """Return the account for a file. Raises Refused `dicom.unmatched_patient` or `gateway.*`."""
        accounts, is_exact = await self._services.database.query(self._candidates, patient_id, issuers)
        matches = set()
        for account in accounts:
            check = await self._check(requester, account, demographics)
            if check and is_match(check, is_exact=is_exact):
                matches.add(account)
        if len(matches := await self._services.gate.one_per_patient(matches)) != 1:
            raise Refused("dicom.unmatched_patient")
        (patient,) = matches
        return patient

    async def _check(
        self, requester: FhirRequester, account: bytes, demographics: Mapping[str, Any]
    ) -> IdentityCheck | None:
        person = await self._services.database.query(self._journal.find_person, account)
        if person is not None and person.traits is not None and person.traits.names:
            return check_identity(person.traits, demographics)
        chart = await self._services.senders.writes.open(requester.for_excerpt(), account)
        entry = chart.find("Patient", account.hex())
        return check_people(entry.resource, demographics) if entry and entry.record else None

    def _candidates(self, patient_id: str, issuers: Sequence[str]) -> tuple[set[bytes], bool]:
        return candidates(self._journal, self._services.directory.systems, patient_id, issuers)


def record_numbers(
    own_systems: Sequence[str], patient_id: str, issuers: Sequence[str]
) -> list[dict[str, Any]]:
    """Return a Patient ID as FHIR identifiers. Without an issuer, it is one of the institution's own numbers."""
    systems = [universal_authority(issuer) or named_authority(issuer) for issuer in issuers]
    return [
        {"type": _MEDICAL_RECORD, "system": system, "value": patient_id} for system in systems or own_systems
    ]


def candidates(
    journal: IntakeJournal, own_systems: Sequence[str], patient_id: str, issuers: Sequence[str]
) -> tuple[set[bytes], bool]:
    """Return the accounts that have a number, and whether it is known to be their record number or id. This blocks."""
    keys = record_number_keys(record_numbers(own_systems, patient_id, issuers), own_systems)
    if accounts := {person.identity for key in keys for person in journal.known_by(key)} - {b""}:
        return accounts, True
    if is_placeholder_number(patient_id):
        return set(), False
    terms = [identifier_term(system, patient_id) for system in own_systems or [""]]
    accounts = {account for term in terms for account in journal.search([[term]], CANDIDATES_MAX)}
    if _ACCOUNT.fullmatch(patient_id) and accounts <= {bytes.fromhex(patient_id)}:
        return {bytes.fromhex(patient_id)}, True
    return accounts, False


def is_match(check: IdentityCheck, *, is_exact: bool) -> bool:
    """Return whether a file may enter a chart. If its number's issuer is unknown, the full name must agree."""
    return not check.is_doubtful if is_exact else check.has_full_name and not check.differing
