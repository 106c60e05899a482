"""Whose a file is: the account that it belongs to, or a refusal that says how to say it.

Two charts in one account open together, and two accounts of one person hide half of a chart. So an account is found by
a record number that names one person (`ingest/validation/patient_identifiers.py`), and birth date, sex and name must
not speak against it: one difference is told, for people marry and newborns get their names, and two refuse the file
until somebody who knows the person confirms it. Nothing is ever found by birth date, sex and name alone.

Files of one run are compared with those before them too, so that all are decided before the first is imported. What
differs is told by the name of its element, never by its value.
"""

from __future__ import annotations

import json
import secrets
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, Protocol

from consilium.ingest.matching.journal import Confirmation, IntakeJournal, KnownPerson
from consilium.ingest.validation.bundle import Bundle
from consilium.ingest.validation.demographics import (
    SALT_BYTES,
    Traits,
    agree,
    differences,
    joined,
    read_traits,
    something_agrees,
)
from consilium.ingest.validation.patient_identifiers import (
    PatientKey,
    ReleasedKey,
    Said,
    document_key,
    says_who,
)
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms

REASON_CHARS_MAX: Final = 1_000
DIFFERENCES_MAX: Final = 1
"""So many may differ without anybody's word."""
NUMBER: Final = "Patient.identifier"
NO_NUMBER: Final = "it has no record number that names one person, so its patient is new here"


class Document(Protocol):
    """A checked file."""

    @property
    def bundle(self) -> Bundle:
        """What is in it."""
        ...

    @property
    def sha256(self) -> bytes:
        """The digest of its bytes."""
        ...


class Wallets(Protocol):
    """The accounts whose wallets are at hand."""

    def known(self, key: PatientKey) -> bytes | None:
        """The identity of the wallet with this name."""
        ...


@dataclass(frozen=True, slots=True)
class Word:
    """What somebody says of whose the files are: this account's (16 bytes), or a new patient's, and why it is the same
    person though something differs."""

    patient: bytes | None = None
    new: bool = False
    reason: str = ""

    def __post_init__(self) -> None:
        if len(self.reason) > REASON_CHARS_MAX:
            raise Refused("cli.bad_value", f"a reason has at most {REASON_CHARS_MAX} characters")


@dataclass(frozen=True, slots=True)
class Owner:
    """Whose a file is. `known.identity` is empty until the account is open. `notes` are for a person to look at."""

    known: KnownPerson
    notes: tuple[str, ...] = ()
    confirmed: Confirmation | None = None


@dataclass(frozen=True, slots=True)
class _Asked:
    """A file, and what its Patient says."""

    file: Document
    said: Said
    patient: Mapping[str, Any]

    def traits(self, known: Traits | None) -> Traits:
        """What it tells of the person, to be compared with what is known."""
        return read_traits(self.patient, secrets.token_bytes(SALT_BYTES) if known is None else known.salt)

    def confirmed(self, differing: Sequence[str], reason: str) -> Confirmation:
        """That somebody confirmed the person."""
        return Confirmation(self.file.sha256, ", ".join(differing), reason, wall_ms())


class Whose:
    """Decides for the files of one run. Methods block for the disk."""

    def __init__(
        self, wallets: Wallets, journal: IntakeJournal, systems: Iterable[str] = (), word: Word | None = None
    ) -> None:
        self._wallets = wallets
        self._journal = journal
        self._systems = tuple(systems)
        self._word = word or Word()
        self._found: dict[PatientKey, bytes | None] = {}
        self._people: dict[PatientKey, KnownPerson] = {}
        """By the names of their accounts: what the run knows so far."""
        self._names: dict[PatientKey, dict[PatientKey, None]] = {}
        """Which of these accounts have a key."""
        self._owners: dict[bytes, Owner] = {}

    @property
    def named(self) -> bool:
        """Whether somebody named the account."""
        return self._word.patient is not None

    def owner(self, file: Document) -> Owner:
        """Whose the file is. Raises Refused `bundle.another_patient`, `bundle.person_differs`, `bundle.person_unclear`,
        `records.journal_unusable`, and `wallet.*`."""
        found = self._owners.get(file.sha256)
        if found is None:
            found = self._decide(file)
            self._owners[file.sha256] = found
            self._people[found.known.person] = found.known
            for key in (found.known.person, *(number.key for number in found.known.numbers)):
                self._names.setdefault(key, {})[found.known.person] = None
        return found

    def opened(self, file: Document, identity: bytes) -> None:
        """The account of the file's owner is open: keep what is known of them. Durable on return."""
        owner = self.owner(file)
        # What later files of the run told belongs to the person too, but is noted with them.
        known = owner.known._replace(identity=identity)
        self._journal.note_known(known, owner.confirmed)
        self._owners[file.sha256] = replace(owner, known=known, confirmed=None)
        self._found[known.person] = identity
        self._people[known.person] = self._people[known.person]._replace(identity=identity)

    # --- deciding -----------------------------------------------------------------------------------------------------

    def _decide(self, file: Document) -> Owner:
        entry = file.bundle.patient
        patient = json.loads(entry.raw)
        said = says_who(patient, entry.full_url, self._systems)
        asked = _Asked(file, said, patient)
        if self._word.patient is not None:
            return self._named(asked, self._word.patient)
        by_number = self._by_number(said)
        if self._word.new:
            return self._new(asked, taken=bool(by_number))
        return self._same_file(asked) or self._numbered(asked, by_number) or self._released(asked)

    def _named(self, asked: _Asked, identity: bytes) -> Owner:
        """The account that somebody named."""
        known = self._known(identity)
        found = {one.identity for key in asked.said.keys for one in self._journal.known_by(key)} - {identity}
        if known is None:
            key = self._name(asked, taken=bool(found))
            known = KnownPerson(identity, key, (), read_traits({}, secrets.token_bytes(SALT_BYTES)))
        if self._wallet(known.person) != identity:
            raise Refused(
                "bundle.person_unclear",
                f"no wallet of account {identity.hex()} is there: give --patient-wallet, or the folder that has it, or "
                "leave --patients out to record without the wallet",
            )
        told = asked.traits(known.traits)
        if known.traits is None:
            # Stored by the released program, which kept its key and nothing else.
            same = known.person in (*asked.said.keys, *(one.key for one in asked.said.released))
            return self._accept(asked, known, () if same else (NUMBER,), refused=not same, named=True)
        differing = differences(known.traits, told)
        refused = len(differing) > DIFFERENCES_MAX
        if differing and not {number.key for number in known.numbers} & set(asked.said.keys):
            # No number speaks for it: that somebody took the right wallet, something else must.
            refused = refused or not something_agrees(known.traits, told)
        if _other_number(known, asked.said):
            differing, refused = (NUMBER, *differing), not agree(known.traits, told)
        owner = self._accept(asked, known, differing, refused=refused, named=True)
        if found:
            note = (
                f"account {_listed(one.hex() for one in found)} has the same record number: two of one person"
            )
            return replace(owner, notes=(*owner.notes, note))
        return owner

    def _same_file(self, asked: _Asked) -> Owner | None:
        """The account for which the same bytes were imported before."""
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

    def _numbered(self, asked: _Asked, found: Sequence[KnownPerson]) -> Owner | None:
        """The account that has one of the file's record numbers."""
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
                f"its record numbers are those of several accounts: {several}. Import this file by itself, and say "
                "whose it is with --patient ID",
            )
        (known,) = here
        differing = () if known.traits is None else differences(known.traits, asked.traits(known.traits))
        return self._accept(asked, known, differing, refused=len(differing) > DIFFERENCES_MAX)

    def _released(self, asked: _Asked) -> Owner:
        """The account that the released program opened under something that does not count, if it is this person's
        beyond doubt, or somebody says so; else a new one."""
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
                    f"account {known.identity.hex()} was opened under an identifier that several people can have. "
                    'Import this file by itself: with --confirm-person "HOW YOU KNOW" if it is the same person, with '
                    "--patient new if not",
                )
            note = f"account {known.identity.hex()} was opened under something that this file has too, and many others"
            notes[f"{note}: if it is the same person's, import their files with --patient"] = None
        opened = self._new(asked, taken=False)
        return replace(opened, notes=(*notes, *opened.notes))

    def _new(self, asked: _Asked, *, taken: bool) -> Owner:
        """A new patient."""
        key = self._name(asked, taken=taken)
        known = KnownPerson(self._wallet(key) or b"", key, asked.said.all, asked.traits(None))
        return Owner(known, () if asked.said.keys else (NO_NUMBER,))

    def _name(self, asked: _Asked, *, taken: bool) -> PatientKey:
        """How a new account is named: by the best record number, or by the file if another account has that."""
        return asked.said.keys[0] if asked.said.keys and not taken else document_key(asked.file.sha256)

    def _accept(
        self,
        asked: _Asked,
        known: KnownPerson,
        differing: Sequence[str],
        *,
        refused: bool,
        named: bool = False,
    ) -> Owner:
        """The account, unless too much speaks against it and nobody confirmed the person."""
        reason = self._word.reason
        if refused and not reason:
            raise _differs(known, differing, named=named)
        if differing and not reason:
            # What may be another person's is not learnt.
            account = f"account {known.identity.hex()}" if known.identity else "a patient of an earlier file"
            note = (
                f"{_told(differing)} what is known of {account}: check that it is the same person, and say so with "
                '--confirm-person "HOW YOU KNOW"'
            )
            return Owner(known, (note,))
        told = asked.traits(known.traits)
        learnt = known._replace(
            numbers=tuple(dict.fromkeys((*known.numbers, *asked.said.all))),
            traits=told if known.traits is None else joined(known.traits, told),
        )
        return Owner(learnt, (), asked.confirmed(differing, reason) if differing else None)

    # --- what is known ------------------------------------------------------------------------------------------------

    def _by_number(self, said: Said) -> list[KnownPerson]:
        """Whose accounts have one of the numbers; an outdated one counts where no current one is known."""
        for numbers in (said.numbers, said.former):
            found = {one.identity or one.person: one for number in numbers for one in self._with(number.key)}
            if found:
                return list(found.values())
        return []

    def _by_released(self, said: Said) -> list[tuple[ReleasedKey, KnownPerson]]:
        """The accounts at hand that the released program may have opened for this patient, the surest first."""
        return [
            (released, known)
            for released in sorted(said.released, key=lambda one: (not one.trusted, one.nobody))
            for known in self._with(released.key)
            if known.identity and self._wallet(known.person) == known.identity
        ]

    def _with(self, key: PatientKey) -> list[KnownPerson]:
        """Whose accounts have this key: in the journal, in this run, or by the name of a wallet."""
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
        if key not in self._found:  # to open a wallet takes a while
            self._found[key] = self._wallets.known(key)
        return self._found[key]


def _other_number(known: KnownPerson, said: Said) -> bool:
    """Whether one institution gave the two different numbers."""
    for system in {number.system for number in said.numbers} - {""}:
        theirs = {number.key for number in known.numbers if number.system == system}
        if theirs and theirs.isdisjoint(said.keys):
            return True
    return False


def _differs(known: KnownPerson, differing: Sequence[str], *, named: bool) -> Refused:
    account = f"account {known.identity.hex()}" if known.identity else "a patient of an earlier file"
    same = 'If it is the same person, import this file by itself with --confirm-person "HOW YOU KNOW"'
    if named:
        return Refused("bundle.another_patient", f"{_told(differing)} what is known of {account}. {same}")
    detail = (
        f"{_told(differing)} what is known of {account}, which has the same record number. {same}; if it is another, "
        "with --patient ID or --patient new"
    )
    return Refused("bundle.person_differs", detail)


def _told(differing: Sequence[str]) -> str:
    return f"{_listed(differing)} {'differs' if len(differing) == 1 else 'differ'} from"


def _elsewhere(accounts: Iterable[bytes]) -> Refused:
    return Refused(
        "bundle.person_unclear",
        f"its patient has account {_listed(one.hex() for one in accounts)}, whose wallet is not in this folder. Give "
        "the folder that has it, or --patient-wallet, or --patient ID alone to record without the wallet; if it is "
        "another person, import this file by itself with --patient new",
    )


def _listed(words: Iterable[str]) -> str:
    *first, last = words
    return f"{', '.join(first)} and {last}" if first else last
