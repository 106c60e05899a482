"""Resolve a batch's patients: from the batch, from earlier batches of the same source, or by ledger id."""

from __future__ import annotations

import asyncio
import hashlib
import json
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from consilium.client.session import Session
from consilium.contracts.people import identity as identities
from consilium.contracts.records import tombstones
from consilium.ingest import enrolment
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.patient_matching import OperatorChoice, PatientMatcher
from consilium.ingest.queue.accounts import Accounts
from consilium.ingest.queue.contents import Person, QueueHasher, decode_person
from consilium.ingest.queue.inbox import Inbox
from consilium.ingest.readers import reference_names
from consilium.ingest.validation.bundle import Bundle, Entry, patient_key
from consilium.ingest.validation.source_versions import SourceVersion
from consilium.ledger.errors import Refused

VERIFIED_ACCOUNTS_MAX: Final = 100_000
_ACCOUNT: Final = re.compile(r"(?:.*/)?Patient/(?P<id>[0-9a-f]{32})")


@dataclass(frozen=True, slots=True)
class ResolvedPatient:
    """A resolved patient: their account and latest Patient resource."""

    identity: bytes
    person: Person


@dataclass(frozen=True, slots=True)
class _Document:
    """A batch's records in the form that `PatientMatcher` expects of a file."""

    bundle: Bundle
    sha256: bytes


def document(
    person: Person,
    entries: Sequence[Entry] = (),
    digest: bytes | None = None,
    version: SourceVersion | None = None,
) -> _Document:
    """Wrap a patient's records as a file for the importer. `digest` defaults to the hash of the Patient resource."""
    digest = digest or hashlib.sha256(person.raw).digest()
    patient_entry = Entry(-1, person.full_url, "Patient", None, (0, 0), person.raw, version=version)
    key = patient_key(json.loads(person.raw), person.full_url, digest)
    return _Document(
        Bundle(tuple(entries), -1, key, sum(len(entry.raw) for entry in entries), patient_entry), digest
    )


class PatientResolver:
    """Resolves patient references and matches incoming Patient resources to accounts."""

    def __init__(
        self,
        session: Session,
        inbox: Inbox,
        hasher: QueueHasher,
        accounts: Accounts,
        journal: IntakeJournal,
        systems: Iterable[str],
    ) -> None:
        self._session = session
        self._inbox = inbox
        self._hasher = hasher
        self._accounts = accounts
        self._journal = journal
        self._systems = tuple(systems)
        self._verified_accounts: set[bytes] = set()
        """The accounts for which this institution is known to be able to record."""

    def hash_reference(self, source: str, reference: str) -> bytes:
        """Return the keyed hash of a source's reference."""
        return self._hasher.hash_reference(absolute_url(source, reference) or f"{source} {reference}")

    async def resolve(self, source: str, references: Iterable[str]) -> dict[str, ResolvedPatient]:
        """Resolve patient references from the source's earlier batches or from the ledger.

        Raises:
            Refused: `records.other_custodian`, `records.unknown_compartment` or `erasure.erased`.
        """
        unique_references = set(references)
        patients = await asyncio.to_thread(self.resolve_locally, source, unique_references)
        for reference in unique_references - patients.keys():
            account_match = _ACCOUNT.fullmatch(reference)
            if account_match is not None and await self._is_patient(bytes.fromhex(account_match["id"])):
                patients[reference] = minimal_patient(bytes.fromhex(account_match["id"]))
        return patients

    def resolve_locally(self, source: str, references: Iterable[str]) -> dict[str, ResolvedPatient]:
        """Resolve patient references like `resolve`, using only local data. This method blocks on disk I/O."""
        hashes_by_reference = {reference: self.hash_reference(source, reference) for reference in references}
        matches_by_hash = self._inbox.resolve_references(hashes_by_reference.values())
        patients = {}
        for reference, reference_hash in hashes_by_reference.items():
            if reference_hash in matches_by_hash:
                queued_patient, _ = matches_by_hash[reference_hash]
                if not queued_patient.resource:
                    raise Refused("erasure.erased", "the patient has been erased")
                patients[reference] = ResolvedPatient(
                    queued_patient.identity, decode_person(queued_patient.resource)
                )
            elif (account_match := _ACCOUNT.fullmatch(reference)) is not None:
                identity = bytes.fromhex(account_match["id"])
                if self._inbox.is_erased(identity, ()):
                    self._verified_accounts.discard(identity)
                    raise Refused("erasure.erased", "the patient has been erased")
                if identity in self._verified_accounts:
                    patients[reference] = minimal_patient(identity)
        return patients

    async def _is_patient(self, identity: bytes) -> bool:
        if await self._inbox.database.query_grouped(self._journal.has_records, identity):
            await self._require_not_erased(identity)
            self._cache_verified(identity)
            return True
        ledger_identity = await self._session.state(identities.IDENTITIES, identity)
        if ledger_identity is None:  # A newly created account may not be enrolled yet.
            return await asyncio.to_thread(self._inbox.has_account, identity)
        if ledger_identity.kind != identities.PATIENT:
            return False
        await self._require_not_erased(identity)
        try:
            await enrolment.require_custody(self._session, identity)
        except Refused as refusal:
            is_enrolling = refusal.code == "records.unknown_compartment"
            if is_enrolling and await asyncio.to_thread(self._inbox.has_account, identity):
                return True
            raise
        self._cache_verified(identity)
        return True

    async def _require_not_erased(self, identity: bytes) -> None:
        if await self._session.state(tombstones.ERASED_PATIENTS, identity) is not None:
            raise Refused("erasure.erased", "the patient has been erased")

    def _cache_verified(self, identity: bytes) -> None:
        if len(self._verified_accounts) >= VERIFIED_ACCOUNTS_MAX:
            self._verified_accounts.clear()
        self._verified_accounts.add(identity)

    async def match(
        self,
        person: Person,
        earlier_match: ResolvedPatient | None,
        reference_hashes: Sequence[bytes],
        choice: OperatorChoice | None = None,
        version: SourceVersion | None = None,
    ) -> ResolvedPatient:
        """Match a Patient resource to an account, creating one if needed.

        `earlier_match` is its earlier match, if any, and `reference_hashes` are the keyed hashes of the source's
        references to it. A person's `choice` overrides the earlier match. `version` is the sender's version of it.

        Raises:
            Refused: `erasure.erased`, or as `PatientMatcher.owner` and `Accounts.admit`.
        """
        if earlier_match is not None and earlier_match.person == person and choice is None:
            return earlier_match
        choice = choice or OperatorChoice()
        if earlier_match is not None and choice.patient is None and not choice.new:
            choice = OperatorChoice(earlier_match.identity, reason=choice.reason, basis="reference")
        return ResolvedPatient(
            await asyncio.to_thread(
                self._match_in_transaction, document(person, version=version), choice, reference_hashes
            ),
            person,
        )

    def _match_in_transaction(
        self, patient_document: _Document, choice: OperatorChoice, reference_hashes: Sequence[bytes]
    ) -> bytes:
        # One transaction matches and enrols, so that concurrent processes give a patient only one account.
        with self._inbox.database.write():
            return self._match_or_enrol(patient_document, choice, reference_hashes)

    def _match_or_enrol(
        self, patient_document: _Document, choice: OperatorChoice, reference_hashes: Sequence[bytes]
    ) -> bytes:
        wallets = self._accounts if choice.patient is None else _FixedAccountLookup(choice.patient)
        matcher = PatientMatcher(wallets, self._journal, self._systems, choice)
        owner = matcher.owner(patient_document)
        number_hashes = map(self._hasher.hash_patient_key, owner.patient.keys)
        if self._inbox.is_erased(owner.patient.identity, [*number_hashes, *reference_hashes]):
            raise Refused("erasure.erased", "the patient has been erased")
        identity = owner.patient.identity or self._accounts.admit(owner.patient.person)
        matcher.record_account(patient_document, identity)
        return identity


def minimal_patient(identity: bytes) -> ResolvedPatient:
    """Return a patient with a minimal Patient resource that has only the account id."""
    resource_json = json.dumps({"resourceType": "Patient", "id": identity.hex()}).encode()
    return ResolvedPatient(identity, Person(resource_json, None))


def as_referenced(patient: ResolvedPatient, source: str, reference: str) -> Person:
    """Return the Patient resource that a source's reference points to.

    The queue stores one Patient for each account, and it may be another source's, with another id.
    """
    url, identifier = (
        absolute_url(source, reference),
        (reference_names.tail(reference) or "").partition("/")[2],
    )
    if patient.person.full_url == url and json.loads(patient.person.raw).get("id", "") == identifier:
        return patient.person
    minimal_resource = {"resourceType": "Patient", **({"id": identifier} if identifier else {})}
    return Person(json.dumps(minimal_resource).encode(), url)


class _FixedAccountLookup:
    """A `Wallets` lookup that returns one fixed account."""

    def __init__(self, identity: bytes) -> None:
        self._identity = identity

    def find_account(self, key: object) -> bytes:
        """Return the fixed account."""
        return self._identity


def absolute_url(source: str, reference: str) -> str | None:
    """Return a reference as an absolute URL or URN, or None if the source has no base URL."""
    if "://" in reference or reference_names.is_urn(reference):
        return reference
    return f"{source.rstrip('/')}/{reference}" if source.startswith(("http://", "https://")) else None
