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
from consilium.ledger.errors import Refused

SOUND_ACCOUNTS_MAX: Final = 100_000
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


def document(person: Person, entries: Sequence[Entry] = (), digest: bytes | None = None) -> _Document:
    """Wrap a patient's records as a file for the importer. `digest` defaults to the hash of the Patient resource."""
    digest = digest or hashlib.sha256(person.raw).digest()
    beside = Entry(-1, person.full_url, "Patient", None, (0, 0), person.raw)
    key = patient_key(json.loads(person.raw), person.full_url, digest)
    return _Document(Bundle(tuple(entries), -1, key, sum(len(one.raw) for one in entries), beside), digest)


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
        self._sound: set[bytes] = set()
        """The accounts for which this institution is known to be able to record."""

    def mark(self, source: str, name: str) -> bytes:
        """Return the keyed hash of a source's reference."""
        return self._hasher.name(address(source, name) or f"{source} {name}")

    async def called(self, source: str, named: Iterable[str]) -> dict[str, ResolvedPatient]:
        """Resolve patient references from the source's earlier batches or from the ledger.

        Raises:
            Refused: `records.other_custodian`, `records.unknown_compartment` or `erasure.erased`.
        """
        wanted = set(named)
        people = await asyncio.to_thread(self.at_hand, source, wanted)
        for name in wanted - people.keys():
            account = _ACCOUNT.fullmatch(name)
            if account is not None and await self._is_patient(bytes.fromhex(account["id"])):
                people[name] = nameless(bytes.fromhex(account["id"]))
        return people

    def at_hand(self, source: str, named: Iterable[str]) -> dict[str, ResolvedPatient]:
        """Resolve patient references like `called`, using only local data. Blocks on disk I/O."""
        marks = {name: self.mark(source, name) for name in named}
        found = self._inbox.called(marks.values())
        people = {}
        for name, mark in marks.items():
            if mark in found:
                known, _ = found[mark]
                if not known.resource:
                    raise Refused("erasure.erased", "the patient")
                people[name] = ResolvedPatient(known.identity, decode_person(known.resource))
            elif (account := _ACCOUNT.fullmatch(name)) is not None:
                identity = bytes.fromhex(account["id"])
                if self._inbox.is_erased(identity, ()):
                    self._sound.discard(identity)
                    raise Refused("erasure.erased", "the patient")
                if identity in self._sound:
                    people[name] = nameless(identity)
        return people

    async def _is_patient(self, identity: bytes) -> bool:
        if await self._inbox.database.query_grouped(self._journal.has_records, identity):
            await self._require_not_erased(identity)
            self._note_sound(identity)
            return True
        known = await self._session.state(identities.IDENTITIES, identity)
        if known is None:  # A newly created account may not be enrolled yet.
            return await asyncio.to_thread(self._inbox.knows, identity)
        if known.kind != identities.PATIENT:
            return False
        await self._require_not_erased(identity)
        try:
            await enrolment.require_custody(self._session, identity)
        except Refused as refusal:
            is_enrolling = refusal.code == "records.unknown_compartment"
            if is_enrolling and await asyncio.to_thread(self._inbox.knows, identity):
                return True
            raise
        self._note_sound(identity)
        return True

    async def _require_not_erased(self, identity: bytes) -> None:
        if await self._session.state(tombstones.ERASED_PATIENTS, identity) is not None:
            raise Refused("erasure.erased", "the patient")

    def _note_sound(self, identity: bytes) -> None:
        if len(self._sound) >= SOUND_ACCOUNTS_MAX:
            self._sound.clear()
        self._sound.add(identity)

    async def met(
        self,
        person: Person,
        before: ResolvedPatient | None,
        marks: Sequence[bytes],
        choice: OperatorChoice | None = None,
    ) -> ResolvedPatient:
        """Match a Patient resource to an account, creating one if needed.

        `before` is its earlier match, if any, and `marks` are the keyed hashes of the source's references to it.
        A person's `choice` overrides the earlier match.

        Raises:
            Refused: `erasure.erased`, or as `PatientMatcher.owner` and `Accounts.admit`.
        """
        if before is not None and before.person == person and choice is None:
            return before
        choice = choice or OperatorChoice()
        if before is not None and choice.patient is None and not choice.new:
            choice = OperatorChoice(before.identity, reason=choice.reason, basis="reference")
        return ResolvedPatient(await asyncio.to_thread(self._met, person, choice, marks), person)

    def _met(self, person: Person, word: OperatorChoice, marks: Sequence[bytes]) -> bytes:
        # One transaction matches and enrols, so that concurrent processes give a patient only one account.
        with self._inbox.database.write():
            return self._owner(person, word, marks)

    def _owner(self, person: Person, word: OperatorChoice, marks: Sequence[bytes]) -> bytes:
        wallets = self._accounts if word.patient is None else _Named(word.patient)
        whose, told = PatientMatcher(wallets, self._journal, self._systems, word), document(person)
        owner = whose.owner(told)
        numbers = map(self._hasher.number, owner.known.keys)
        if self._inbox.is_erased(owner.known.identity, [*numbers, *marks]):
            raise Refused("erasure.erased", "the patient")
        identity = owner.known.identity or self._accounts.admit(owner.known.person)
        whose.opened(told, identity)
        return identity


def nameless(identity: bytes) -> ResolvedPatient:
    """Return a patient with a minimal Patient resource that has only the account id."""
    said = json.dumps({"resourceType": "Patient", "id": identity.hex()}).encode()
    return ResolvedPatient(identity, Person(said, None))


def as_referenced(whose: ResolvedPatient, source: str, name: str) -> Person:
    """Return the Patient resource that a source's reference stands for.

    The queue stores one Patient for each account, and it may be another source's, with another id.
    """
    url, identifier = address(source, name), (reference_names.tail(name) or "").partition("/")[2]
    if whose.person.full_url == url and json.loads(whose.person.raw).get("id", "") == identifier:
        return whose.person
    minimal = {"resourceType": "Patient", **({"id": identifier} if identifier else {})}
    return Person(json.dumps(minimal).encode(), url)


class _Named:
    """A `Wallets` lookup that returns one fixed account."""

    def __init__(self, identity: bytes) -> None:
        self._identity = identity

    def known(self, key: object) -> bytes:
        """Return the fixed account."""
        return self._identity


def address(source: str, name: str) -> str | None:
    """Return a reference as an absolute URL or URN, or None if the source has no base URL."""
    if "://" in name or reference_names.is_urn(name):
        return name
    return f"{source.rstrip('/')}/{name}" if source.startswith(("http://", "https://")) else None
