"""Match a file to a patient's account, or raise an error that explains how to specify the patient.

A false match exposes one patient's chart to another, and a missed match splits a chart. Matching therefore requires
a unique medical record number (`ingest/validation/patient_identifiers.py`), checked against birth date, sex and
name. One difference gives a warning, because names change. Two, or an entirely different name, require the operator's
confirmation. Demographics alone never match.

Files are also compared with earlier files of the run, so all are matched before any is imported. Messages name the
differing elements, never their values.
"""

from __future__ import annotations

import json
import secrets
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, Literal, Protocol

from consilium.ingest.matching.journal import Confirmation, IntakeJournal, KnownPerson
from consilium.ingest.validation.bundle import Bundle
from consilium.ingest.validation.demographics import (
    SALT_BYTES,
    Traits,
    agree,
    differences,
    is_another_name,
    joined,
    read_traits,
    something_agrees,
)
from consilium.ingest.validation.patient_identifiers import (
    LegacyKey,
    PatientIdentifiers,
    PatientKey,
    document_key,
    says_who,
)
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms

REASON_CHARS_MAX: Final = 1_000
DIFFERENCES_MAX: Final = 1
"""The number of demographic fields that may differ without confirmation."""
NUMBER: Final = "Patient.identifier"
NO_NUMBER: Final = "it has no unique medical record number, so its patient is treated as new"


class Document(Protocol):
    """A validated file."""

    @property
    def bundle(self) -> Bundle:
        """The file's resources."""
        ...

    @property
    def sha256(self) -> bytes:
        """The SHA-256 of the file."""
        ...


class Wallets(Protocol):
    """A lookup of the patient wallets that are available locally."""

    def known(self, key: PatientKey) -> bytes | None:
        """Return the identity of the wallet for a patient key, or None."""
        ...


@dataclass(frozen=True, slots=True)
class OperatorChoice:
    """The operator's instruction: use this account (16 bytes), create a new patient, or accept differences for
    `reason`.

    `basis` says who chose the account. A source's `reference` to it is checked like a record number, and a match
    that the ingestion queue has `verified` is not checked again.
    """

    patient: bytes | None = None
    new: bool = False
    reason: str = ""
    basis: Literal["operator", "reference", "verified"] = "operator"

    def __post_init__(self) -> None:
        if len(self.reason) > REASON_CHARS_MAX:
            raise Refused("cli.bad_value", f"the reason may have at most {REASON_CHARS_MAX} characters")


@dataclass(frozen=True, slots=True)
class MatchedPatient:
    """A file's matched patient, with warnings. `known.identity` is empty until the account is created."""

    known: KnownPerson
    notes: tuple[str, ...] = ()
    confirmed: Confirmation | None = None


@dataclass(frozen=True, slots=True)
class _Candidate:
    """A file with its Patient resource and identifiers."""

    file: Document
    said: PatientIdentifiers
    patient: Mapping[str, Any]

    def traits(self, known: Traits | None) -> Traits:
        """Hash the file's demographics with the salt of `known`, so that they can be compared."""
        return read_traits(self.patient, secrets.token_bytes(SALT_BYTES) if known is None else known.salt)

    def confirmed(self, differing: Sequence[str], reason: str) -> Confirmation:
        """Return a record of the operator's confirmation."""
        return Confirmation(self.file.sha256, ", ".join(differing), reason, wall_ms())


class PatientMatcher:
    """Matches the files of one import run to patients. All methods except the coroutine block on disk I/O."""

    def __init__(
        self,
        wallets: Wallets,
        journal: IntakeJournal,
        systems: Iterable[str] = (),
        word: OperatorChoice | None = None,
    ) -> None:
        self._wallets = wallets
        self._journal = journal
        self._systems = tuple(systems)
        self._word = word or OperatorChoice()
        self._found: dict[PatientKey, bytes | None] = {}
        self._people: dict[PatientKey, KnownPerson] = {}
        """The patients seen in this run, by main key."""
        self._names: dict[PatientKey, dict[PatientKey, None]] = {}
        """Maps each key to the main keys of the patients that have it."""
        self._owners: dict[bytes, MatchedPatient] = {}

    @property
    def named(self) -> bool:
        """Whether the operator specified the account."""
        return self._word.patient is not None

    def owner(self, file: Document) -> MatchedPatient:
        """Return the file's patient.

        Raises:
            Refused: `bundle.another_patient`, `bundle.person_differs`, `bundle.person_unclear`,
                `database.*` or `wallet.*`.
        """
        found = self._owners.get(file.sha256)
        if found is None:
            found = self._decide(file)
            self.adopt(file, found)
        return found

    def adopt(self, file: Document, owner: MatchedPatient) -> None:
        """Use a match that may come from another matcher of the same run, unless the file already has one."""
        if self._owners.setdefault(file.sha256, owner) is owner:
            self._people[owner.known.person] = owner.known
            for key in owner.known.keys:
                self._names.setdefault(key, {})[owner.known.person] = None

    def opened(self, file: Document, identity: bytes) -> None:
        """Durably record the file's patient under their account, once that exists."""
        owner = self.owner(file)
        self._store(file, owner, identity)
        self._remember(file, owner, identity)

    async def opened_grouped(self, file: Document, identity: bytes) -> None:
        """Do as `opened` does for a file that has been matched, in a commit that concurrent imports share."""
        owner = self._owners[file.sha256]
        await self._journal.database.write_grouped(self._store, file, owner, identity)
        self._remember(file, owner, identity)

    def _store(self, file: Document, owner: MatchedPatient, identity: bytes) -> None:
        # Details from later files of the run are stored when those files are imported.
        known = owner.known._replace(identity=identity)
        self._journal.note_known(known, owner.confirmed, file.bundle.patient.raw)

    def _remember(self, file: Document, owner: MatchedPatient, identity: bytes) -> None:
        known = owner.known._replace(identity=identity)
        self._owners[file.sha256] = replace(owner, known=known, confirmed=None)
        self._found[known.person] = identity
        self._people[known.person] = self._people[known.person]._replace(identity=identity)

    # --- matching -----------------------------------------------------------------------------------------------------

    def _decide(self, file: Document) -> MatchedPatient:
        entry = file.bundle.patient
        patient = json.loads(entry.raw)
        said = says_who(patient, entry.full_url, self._systems)
        asked = _Candidate(file, said, patient)
        if self._word.patient is not None:
            return self._named(asked, self._word.patient)
        by_number = self._by_number(said)
        if self._word.new:
            return self._new(asked, taken=bool(by_number))
        return self._same_file(asked) or self._numbered(asked, by_number) or self._released(asked)

    def _named(self, asked: _Candidate, identity: bytes) -> MatchedPatient:
        """Check the file against the account that the operator specified."""
        known = self._known(identity)
        found = {one.identity for key in asked.said.keys for one in self._journal.known_by(key)} - {identity}
        if known is None:
            key = self._name(asked, taken=bool(found))
            known = KnownPerson(identity, key, (), read_traits({}, secrets.token_bytes(SALT_BYTES)))
        if self._wallet(known.person) != identity:
            raise Refused(
                "bundle.person_unclear",
                f"no wallet was found for account {identity.hex()}: give --patient-wallet or the folder that "
                "has it, or omit --patients to record without the wallet",
            )
        if self._word.basis == "verified":
            return MatchedPatient(known)
        told = asked.traits(known.traits)
        if known.traits is None:
            # Release 499cb9f stored only the patient key.
            same = known.person in (*asked.said.keys, *(one.key for one in asked.said.released))
            return self._accept(asked, known, () if same else (NUMBER,), refused=not same, named=True)
        differing = differences(known.traits, told)
        is_conflict = self._word.basis == "reference" and is_another_name(known.traits, told)
        refused = len(differing) > DIFFERENCES_MAX or is_conflict
        if differing and not {number.key for number in known.numbers} & set(asked.said.keys):
            # No record number matches, so at least the name or birth date must agree.
            refused = refused or not something_agrees(known.traits, told)
        if _other_number(known, asked.said):
            differing, refused = (NUMBER, *differing), not agree(known.traits, told)
        owner = self._accept(asked, known, differing, refused=refused, named=True)
        if found:
            note = (
                f"account {_listed(one.hex() for one in found)} has the same record number: this patient may "
                "have two accounts"
            )
            return replace(owner, notes=(*owner.notes, note))
        return owner

    def _same_file(self, asked: _Candidate) -> MatchedPatient | None:
        """Match the account for which the identical file was imported before."""
        for noted in self._journal.imports(asked.file.sha256):
            known = self._known(noted.patient)
            if known is not None and self._wallet(known.person) == noted.patient:
                differing = (
                    () if known.traits is None else differences(known.traits, asked.traits(known.traits))
                )
                return self._accept(asked, known, differing, refused=False)
            if noted.done:
                raise _elsewhere([noted.patient])
        return None

    def _numbered(self, asked: _Candidate, found: Sequence[KnownPerson]) -> MatchedPatient | None:
        """Match the account that has one of the file's medical record numbers."""
        if not found:
            return None
        here = [
            known for known in found if not known.identity or self._wallet(known.person) == known.identity
        ]
        if not here:
            raise _elsewhere([known.identity for known in found])
        if len(here) > 1:
            here = [
                one for one in here if one.traits is not None and agree(one.traits, asked.traits(one.traits))
            ]
        if len(here) != 1:
            several = _listed(dict.fromkeys(one.identity.hex() or "that of an earlier file" for one in found))
            raise Refused(
                "bundle.person_unclear",
                f"its record numbers belong to several accounts: {several}. Import this file separately, and "
                "choose the account with --patient ID",
            )
        (known,) = here
        if known.traits is None:
            return self._accept(asked, known, (), refused=False)
        told = asked.traits(known.traits)
        differing = differences(known.traits, told)
        refused = len(differing) > DIFFERENCES_MAX or is_another_name(known.traits, told)
        return self._accept(asked, known, differing, refused=refused)

    def _released(self, asked: _Candidate) -> MatchedPatient:
        """Match an account that release 499cb9f keyed by a non-unique identifier, or else create a new patient.

        The match must be certain or confirmed by the operator.
        """
        notes: dict[str, None] = {}
        for released, known in self._by_released(asked.said):
            told = asked.traits(known.traits)
            if known.traits is not None and agree(known.traits, told):
                return self._accept(asked, known, (), refused=False)
            differing = () if known.traits is None else differences(known.traits, told)
            if released.trusted:
                return self._accept(asked, known, differing, refused=len(differing) > DIFFERENCES_MAX)
            if len(differing) > DIFFERENCES_MAX:
                continue
            if self._word.reason:
                return self._accept(asked, known, differing or (NUMBER,), refused=True)
            if not released.nobody:
                raise Refused(
                    "bundle.person_unclear",
                    f"account {known.identity.hex()} was opened under an identifier that several people can "
                    'have. Import this file separately: with --confirm-person "HOW YOU KNOW" if it is the '
                    "same person, or with --patient new if not",
                )
            note = (
                f"account {known.identity.hex()} was opened under a placeholder identifier that this file "
                "also has"
            )
            notes[f"{note}: if it is the same person, import their files with --patient"] = None
        opened = self._new(asked, taken=False)
        return replace(opened, notes=(*notes, *opened.notes))

    def _new(self, asked: _Candidate, *, taken: bool) -> MatchedPatient:
        """Treat the file's patient as new."""
        key = self._name(asked, taken=taken)
        known = KnownPerson(self._wallet(key) or b"", key, asked.said.all, asked.traits(None))
        return MatchedPatient(known, () if asked.said.keys else (NO_NUMBER,))

    def _name(self, asked: _Candidate, *, taken: bool) -> PatientKey:
        """Choose a new account's key: its best record number, or the file's hash if there is none or it is taken."""
        return asked.said.keys[0] if asked.said.keys and not taken else document_key(asked.file.sha256)

    def _accept(
        self,
        asked: _Candidate,
        known: KnownPerson,
        differing: Sequence[str],
        *,
        refused: bool,
        named: bool = False,
    ) -> MatchedPatient:
        """Accept a match with its differences.

        If `refused` is set, raise an error unless the operator confirmed it.
        """
        reason = self._word.reason
        if refused and not reason:
            raise _differs(known, differing, named=named)
        if differing and not reason:
            # Do not store unconfirmed details, because they may be another person's.
            account = f"account {known.identity.hex()}" if known.identity else "a patient of an earlier file"
            note = (
                f"{_told(differing)} the stored demographics of {account}: check that it is the same person, and "
                'confirm with --confirm-person "HOW YOU KNOW"'
            )
            return MatchedPatient(known, (note,))
        told = asked.traits(known.traits)
        learnt = known._replace(
            numbers=tuple(dict.fromkeys((*known.numbers, *asked.said.all))),
            traits=told if known.traits is None else joined(known.traits, told),
        )
        return MatchedPatient(learnt, (), asked.confirmed(differing, reason) if differing else None)

    # --- lookups ------------------------------------------------------------------------------------------------------

    def _by_number(self, said: PatientIdentifiers) -> list[KnownPerson]:
        """Return the patients with one of the current record numbers, or failing that, a former one."""
        for numbers in (said.numbers, said.former):
            found = {one.identity or one.person: one for number in numbers for one in self._with(number.key)}
            if found:
                return list(found.values())
        return []

    def _by_released(self, said: PatientIdentifiers) -> list[tuple[LegacyKey, KnownPerson]]:
        """Return the local accounts that release 499cb9f may have created for this patient, most reliable first."""
        return [
            (released, known)
            for released in sorted(said.released, key=lambda one: (not one.trusted, one.nobody))
            for known in self._with(released.key)
            if known.identity and self._wallet(known.person) == known.identity
        ]

    def _with(self, key: PatientKey) -> list[KnownPerson]:
        """Return the patients with this key, from the journal, the current run and the wallet names."""
        found = {known.identity: self._newest(known) for known in self._journal.known_by(key)}
        wallet = self._wallet(key)
        if wallet is not None and wallet not in found:
            found[wallet] = self._known(wallet) or KnownPerson(wallet, key)
        met = [self._people[name] for name in self._names.get(key, ())]
        return [*found.values(), *(known for known in met if known.identity not in found)]

    def _known(self, identity: bytes) -> KnownPerson | None:
        known = self._journal.known(identity)
        if known is not None:
            return self._newest(known)
        return next((one for one in self._people.values() if one.identity == identity), None)

    def _newest(self, known: KnownPerson) -> KnownPerson:
        met = self._people.get(known.person)
        return known if met is None or met.identity != known.identity else met

    def _wallet(self, key: PatientKey) -> bytes | None:
        if key not in self._found:  # Cache the result, because opening a wallet is slow.
            self._found[key] = self._wallets.known(key)
        return self._found[key]


def _other_number(known: KnownPerson, said: PatientIdentifiers) -> bool:
    """Return whether the patient and the file have different numbers in the same identifier system."""
    for system in {number.system for number in said.numbers} - {""}:
        theirs = {number.key for number in known.numbers if number.system == system}
        if theirs and theirs.isdisjoint(said.keys):
            return True
    return False


def _differs(known: KnownPerson, differing: Sequence[str], *, named: bool) -> Refused:
    account = f"account {known.identity.hex()}" if known.identity else "a patient of an earlier file"
    same = 'If it is the same person, import this file separately with --confirm-person "HOW YOU KNOW"'
    if named:
        return Refused(
            "bundle.another_patient", f"{_told(differing)} the stored demographics of {account}. {same}"
        )
    detail = (
        f"{_told(differing)} the stored demographics of {account}, which has the same record number. "
        f"{same}; if it is another, "
        "with --patient ID or --patient new"
    )
    return Refused("bundle.person_differs", detail)


def _told(differing: Sequence[str]) -> str:
    return f"{_listed(differing)} {'differs' if len(differing) == 1 else 'differ'} from"


def _elsewhere(accounts: Iterable[bytes]) -> Refused:
    return Refused(
        "bundle.person_unclear",
        f"its patient has account {_listed(one.hex() for one in accounts)}, whose wallet is not in this "
        "folder. Give the folder that has it, or --patient-wallet, or --patient ID alone to record without "
        "the wallet. If it is another person, import this file separately with --patient new",
    )


def _listed(words: Iterable[str]) -> str:
    *first, last = words
    return f"{', '.join(first)} and {last}" if first else last
