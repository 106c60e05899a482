"""Resolve a patient from a medical record number or a ledger id."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, NamedTuple

from consilium.client.session import Session
from consilium.contracts.people import identity
from consilium.database import Database, queued_patients
from consilium.gateway.protocols.bulk.wards.members import KnownPatients, members
from consilium.gateway.shared.core.requester import FhirRequester

NAME_CHARS_MAX: Final = 512


class Match(NamedTuple):
    """A patient whom a search offers. `details` distinguish people of the same name."""

    id: str
    name: str
    details: str


class Matches(NamedTuple):
    """The result of a search, and whether there can be no other matches."""

    patients: tuple[Match, ...] = ()
    is_complete: bool = True


PatientSearch = Callable[[FhirRequester, str], Awaitable[Matches]]
"""A function that finds patients by what a staff member has typed."""


class Patients:
    """Looks up imported patients in `known_patients`, by ledger id or by a medical record number in one of
    `systems`.
    """

    def __init__(
        self, institution: Session, database: Database, known_patients: KnownPatients, systems: Sequence[str]
    ) -> None:
        self._database = database
        self._institution = institution
        self._known_patients = known_patients
        self._systems = systems

    async def find(self, id_or_number: str, *, may_be_queued: bool = False) -> bytes | None:
        """Return the account (16 bytes) for an id or record number, or None unless exactly one matches.

        Accepts `9f3e…`, `Patient/9f3e…`, `https://hospital.example/mrn|12345` or `12345`. `may_be_queued` admits a
        new patient who has queued records, but no account on the ledger yet.
        """
        if len(id_or_number) > NAME_CHARS_MAX:
            return None
        lookup_list = {"entry": [{"item": reference} for reference in self._references(id_or_number.strip())]}
        now_ms = self._institution.clock_ms
        account_ids = await asyncio.to_thread(
            members, lookup_list, self._known_patients, self._systems, now_ms
        )
        # A record number can look like a ledger id, although no account has that id.
        accounts = [
            await self._institution.state(identity.IDENTITIES, account_id) for account_id in account_ids
        ]
        patient_ids = [
            account_id
            for account_id, account in zip(account_ids, accounts, strict=True)
            if (account is not None and account.kind == identity.PATIENT)
            or (account is None and may_be_queued and await self._database.query(self._is_queued, account_id))
        ]
        return patient_ids[0] if len(patient_ids) == 1 else None

    def _is_queued(self, account: bytes) -> bool:
        self._database.prepare(queued_patients.SCHEMA)
        with self._database.read() as transaction:
            return queued_patients.has_queued_parts(transaction, account)

    def _references(self, id_or_number: str) -> list[dict[str, Any]]:
        system, separator, value = id_or_number.rpartition("|")
        if separator:
            return [{"identifier": {"system": system, "value": value}}]
        number_references = [
            {"identifier": {"system": number_system, "value": id_or_number}}
            for number_system in self._systems
        ]
        return [{"reference": f"Patient/{id_or_number.removeprefix('Patient/')}"}, *number_references]
