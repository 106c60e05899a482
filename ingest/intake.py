"""An institution's intake: checked records from files to the ledger, and the accounts of their patients.

`ingest.readers.input_files` reads and checks all files before the first is imported, so that one bad file leaves
nothing half done. Sealing and submitting is `client.operations.records.records`'s.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import secrets
import string
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import Final, NamedTuple, Protocol

from consilium.client import wallet as wallets
from consilium.client.events import wait_until_visible
from consilium.client.operations.consent import representation
from consilium.client.operations.records import records as recording, writing
from consilium.client.operations.records.records import Imported, Payload
from consilium.client.rpc import RpcClient
from consilium.client.session import Session, new_id
from consilium.client.transactions.outbox import Outbox, Outcome
from consilium.client.wallet import Wallet
from consilium.client.wallet.classes import ClassMap
from consilium.client.wallet.file import LOCAL_COST
from consilium.contracts.kernel.classes import GENERAL
from consilium.contracts.people import identity
from consilium.contracts.records import records
from consilium.ingest import enrolment
from consilium.ingest.classification.table import Table
from consilium.ingest.intake_classifier import Classing
from consilium.ingest.matching.deduplication import Recognising
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.patient_matching import Document, Whose, Word
from consilium.ingest.validation.bundle import Bundle
from consilium.ingest.validation.patient_identifiers import PatientKey
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis
from consilium.runtime import files

PASSPHRASE_FILE: Final = "passphrase"
PASSPHRASE_BYTES: Final = 32
KEY_DIGITS: Final = 16
"""Of a patient's key, in the name of the wallet."""
OPENED_MAX: Final = 1_000
"""So many wallets stay open during an import."""


class Checked(Document, Protocol):
    """Checked records of one patient."""

    @property
    def path(self) -> Path:
        """The file that they came in."""
        ...


@dataclass(frozen=True, slots=True)
class BundleFile:
    """A checked bundle and where it came from."""

    path: Path
    bundle: Bundle
    sha256: bytes


@dataclass(frozen=True, slots=True)
class Taken:
    """A file that was imported. `sensitive` counts its records that are of other classes than the general one,
    `unserved` are the custodians of these that no client was given for: they have no share from this import. `notes`
    say what a person should look at: whose the file is was decided, and something about it is odd. `found_by` are the
    kinds of official numbers that the patient was registered under, `wallet` is the file of the wallet that the
    institution keeps for the patient. `known` counts the file's records that were recorded before, and are left out;
    `corrected` those that took the place of an earlier version. `same` has what those were recorded as that came with
    an id and were known, or were older than what is."""

    path: Path
    imported: Imported
    sensitive: int
    unserved: tuple[bytes, ...]
    notes: tuple[str, ...] = ()
    found_by: tuple[str, ...] = ()
    known: int = 0
    corrected: int = 0
    wallet: Path | None = None
    same: Mapping[bytes, bytes] = field(default_factory=dict)


class Accounts(Protocol):
    """Where the wallets of patients are kept while their institution manages them."""

    def patient(self, key: PatientKey) -> Wallet:
        """The wallet of the patient that bundles with this key are about; made where there is none."""
        ...

    def known(self, key: PatientKey) -> bytes | None:
        """The identity (16 bytes) of that wallet, or None where there is none yet. Makes nothing."""
        ...

    def save(self, key: PatientKey, wallet: Wallet) -> None:
        """Keep a changed wallet."""
        ...


class _OpenWallets:
    """Opening takes a tenth of a second by design, and an import asks for each wallet several times."""

    def __init__(self, passphrase: str) -> None:
        self._passphrase = passphrase
        self._opened = lru_cache(OPENED_MAX)(lambda path, mark: wallets.load(path, passphrase))

    def at(self, path: Path) -> Wallet:
        """The wallet as its file has it now. Raises Refused `wallet.*`."""
        try:
            mark = files.mark(path)
        except OSError:  # opening says why
            return wallets.load(path, self._passphrase)
        return self._opened(path, mark)


class FolderAccounts:
    """A folder with a wallet for each patient. A name begins with the account's id, as commands show it, and ends with
    digits of the patient's opaque key; the released program (499cb9f) named wallets by the whole key alone.

    All have one passphrase. The institution keeps the folder as it keeps its charts: file names can be guessed back to
    medical record numbers by whoever has both.
    """

    def __init__(self, folder: Path, passphrase: str, cost: wallets.Cost = wallets.STANDARD) -> None:
        self._folder = folder
        self._passphrase = passphrase
        self._cost = cost
        self._only: Path | None = None
        self._opened = _OpenWallets(passphrase)

    @classmethod
    def open(cls, folder: Path, passphrase: str | None) -> FolderAccounts:
        """Open or make the folder. Without a passphrase, a random one is made and kept in its file `passphrase`."""
        if passphrase is not None:
            wallets.require_passphrase(passphrase, f"wallets in {folder}")
        try:
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        except OSError as error:
            raise Refused("wallet.unwritable", f"{folder}: {error.strerror}") from None
        if passphrase is not None:
            return cls(folder, passphrase)
        path = folder / PASSPHRASE_FILE
        with contextlib.suppress(FileExistsError):
            files.create_secret(path, secrets.token_hex(PASSPHRASE_BYTES))
        kept = files.read_secret(path)
        return cls(folder, kept, LOCAL_COST if _is_random(kept) else wallets.STANDARD)

    def patient(self, key: PatientKey) -> Wallet:
        """The patient's wallet; made where there is none. Raises Refused `wallet.*`."""
        with files.alone(self._folder):  # two imports at a time make one wallet
            path = self.path(key)
            if path.exists():
                return self._opened.at(path)
            wallet = Wallet.create("patient", identity.PATIENT)
            path = self._folder / f"{wallet.identity.hex()}-{key[:KEY_DIGITS]}.wallet"
            wallets.save(wallet, path, self._passphrase, self._cost)
            return wallet

    def known(self, key: PatientKey) -> bytes | None:
        """The identity of the patient's wallet, if there is one."""
        return self.patient(key).identity if self.path(key).exists() else None

    def save(self, key: PatientKey, wallet: Wallet) -> None:
        """Replace the patient's wallet by a later state of it."""
        wallets.save(wallet, self.path(key), self._passphrase, self._cost, replace=True)

    def path(self, key: PatientKey) -> Path:
        """The file of a patient's wallet."""
        return self._only or wallet_path(self._folder, key)

    def at(self, path: Path) -> FolderAccounts:
        """The one account whose wallet is this file of the folder, whatever its patient is known by."""
        found = copy.copy(self)
        found._only = path
        return found


def _is_random(passphrase: str) -> bool:
    """Whether it looks as those do that are made here. Somebody may have put one of their own into the file."""
    return len(passphrase) == 2 * PASSPHRASE_BYTES and not passphrase.strip(string.hexdigits)


def wallet_path(folder: Path, key: PatientKey) -> Path:
    """The file of a patient's wallet in the folder of an institution's patients; none is there where there is none."""
    return next(folder.glob(f"*-{key[:KEY_DIGITS]}.wallet"), folder / f"{key}.wallet")


class SingleAccount:
    """One patient's own wallet. Whether a file is this patient's is for `Whose` to say, with `identity` as its word."""

    def __init__(self, path: Path, passphrase: str) -> None:
        self._path = path
        self._passphrase = passphrase
        self._opened = _OpenWallets(passphrase)
        self.identity = self._opened.at(path).identity

    def patient(self, key: PatientKey) -> Wallet:
        """The wallet."""
        return self._opened.at(self._path)

    def known(self, key: PatientKey) -> bytes | None:
        """The identity of the wallet."""
        return self.identity

    def save(self, key: PatientKey, wallet: Wallet) -> None:
        """Replace the wallet by a later state of it."""
        wallets.save(wallet, self._path, self._passphrase, replace=True)


class AccountElsewhere:
    """An account of which only the id is known here, as a laboratory has it, or a hospital that was shown a card:
    records are delivered to it, and nobody's wallet is needed."""

    def __init__(self, identity: bytes) -> None:
        self.identity = identity

    def known(self, key: PatientKey) -> bytes | None:
        """The identity: somebody said that the files are this patient's."""
        return self.identity


class _Closing(NamedTuple):
    """An outbox entry: the transaction that completes a bundle."""

    transaction: bytes


class _BundleOutbox(NamedTuple):
    """The outbox store of one bundle, in the import journal."""

    journal: IntakeJournal
    bundle: bytes

    async def save(self, entry: _Closing) -> None:
        await asyncio.to_thread(self.journal.close, self.bundle, entry.transaction)

    async def settle(self, entry: _Closing, outcome: Outcome) -> None:
        await asyncio.to_thread(
            self.journal.finish if outcome == "committed" else self.journal.abandon, self.bundle
        )


class Intake:
    """Imports checked bundles as one institution, by way of its own node.

    `others` are clients of further custodians' nodes, by institution: a new patient's sensitive compartments are given
    to them, in this order, and they get their shares. `vaults` are those of them that take envelopes from here at
    once; the rest fetch theirs from the institution's node.

    `systems` are those of the institution's record numbers, where its configuration names them; `word` is what somebody
    says of whose the files are. `table` is the one by which the institution classifies; without it, the network's.
    `recorder` is a session of a practitioner who records for the institution, with a key of their own. `welcomed` has
    patients whose accounts are known to be in order, for who imports for them again and again.
    """

    def __init__(
        self,
        rpc: RpcClient,
        genesis: Genesis,
        institution: Wallet,
        accounts: Accounts | AccountElsewhere,
        journal: IntakeJournal,
        *,
        others: Mapping[bytes, RpcClient] | None = None,
        vaults: Sequence[RpcClient] = (),
        systems: Iterable[str] = (),
        word: Word | None = None,
        table: Table | None = None,
        recorder: Session | None = None,
        welcomed: dict[bytes, ClassMap] | None = None,
    ) -> None:
        self._rpc = rpc
        self._genesis = genesis
        self._session = Session(rpc, genesis, institution)
        self._recorder = recorder or self._session
        self._welcomed = welcomed
        self._accounts = accounts
        self._journal = journal
        self._others = dict(others or {})
        self._vaults = tuple(vaults)
        self._whose = Whose(accounts, journal, systems, word)
        self._classing = Classing(self._session, journal, table)
        self._recognising = Recognising(self._session, journal)

    async def require_importable(self, file: Checked, *, again: bool = False) -> None:
        """Raises Refused where the file was imported, unless `again`, or it is not clear whose it is.

        Asked for all files of a run before the first is taken, it compares them with each other too.
        """
        if self._whose.named:
            # Somebody took the wrong wallet: that is worth more than that the file is known.
            await asyncio.to_thread(self._whose.owner, file)
        if not again:
            await self.require_new(file)
        await asyncio.to_thread(self._whose.owner, file)

    async def require_new(self, file: Checked) -> None:
        """Raises Refused `records.imported_before` where the file's records are on the chain already, and as
        `Outbox.resume` where that cannot be known yet."""
        for noted in await asyncio.to_thread(self._journal.imports, file.sha256):
            if not noted.done:
                # That run ended before it knew. The chain knows.
                if not await self._is_complete(noted.bundle) and not await self._resumed(
                    noted.bundle, noted.closing
                ):
                    continue
                await asyncio.to_thread(self._journal.finish, noted.bundle)
            raise Refused(
                "records.imported_before", f"as bundle {noted.bundle.hex()} of patient {noted.patient.hex()}"
            )

    async def _resumed(self, bundle: bytes, raw: bytes | None) -> bool:
        """Resume the transaction that completes a bundle, if one was signed, and return whether it has committed."""
        if raw is None:
            return False
        outbox = Outbox[_Closing](self._session, _BundleOutbox(self._journal, bundle))
        try:
            return await outbox.resume(_Closing(raw)) is not None
        except Refused as refusal:
            if not refusal.code.startswith("chain."):
                raise
        # The transaction can no longer execute, and this node lacks the blocks of that time. State has the answer.
        return await self._is_complete(bundle)

    async def _is_complete(self, bundle: bytes) -> bool:
        """Return whether the blocks that the node has committed complete a bundle."""
        await wait_until_visible(self._rpc)
        known = await self._session.state(records.BUNDLES, self._session.identity, bundle)
        return known is not None and known.complete

    async def take(
        self,
        file: Checked,
        progress: Callable[[int, int], None] = lambda done, total: None,
        *,
        again: bool = False,
        keep_same: Callable[[Mapping[bytes, bytes]], Awaitable[None]] | None = None,
    ) -> Taken:
        """Enrol the bundle's patient if need be, open the compartments, classify, seal and anchor every entry that was
        not recorded before; with `again` all of them. New versions take the place of old ones. `keep_same` is awaited
        with `Taken.same` before a record leaves, for whoever needs that after a crash.

        Raises Refused: the ledger's codes, `records.other_custodian`, and as `Whose.owner`. Taking a file again
        after a failure anchors it as a new bundle; what the failure left behind is named by nothing. Whether the
        failed one became whole, `require_new` tells.
        """
        owner = await asyncio.to_thread(self._whose.owner, file)
        key = owner.known.person
        if isinstance(self._accounts, AccountElsewhere):
            patient, wallet = self._accounts.identity, None
            if (await self._session.identity_of(patient)).kind != identity.PATIENT:
                raise Refused("records.not_a_patient", patient.hex())
        else:
            wallet = await asyncio.to_thread(self._accounts.patient, key)
            patient = wallet.identity
        await asyncio.to_thread(self._journal.require_same_person, patient, key)
        prepared = await self._classing.prepare(file.bundle, patient)
        conditions = [entry.condition for entry in file.bundle.entries]
        found = await self._recognising.sort(patient, prepared.payloads, conditions, again=again)
        class_map, notes = None, owner.notes
        if wallet is not None:
            class_map = await self._welcome(wallet, file, key)
        else:
            await enrolment.require_custody(self._session, patient)
            await asyncio.to_thread(self._whose.opened, file, patient)
            notes += await self._delivery_notes(patient, found.payloads)
        notes += found.notes
        if not found.payloads:
            corrected = await self._recognising.correct(patient)
            return Taken(
                file.path,
                await self._nothing(patient),
                0,
                (),
                notes,
                known=found.known,
                corrected=corrected,
                same=found.same,
            )
        if keep_same is not None:
            await keep_same(found.same)
        bundle = new_id()
        await asyncio.to_thread(self._journal.begin, file.sha256, patient, bundle)
        await asyncio.to_thread(self._journal.note_recorded, patient, bundle, found.noted, found.corrected)
        await self._classing.note(file.bundle, patient, prepared)

        outbox = Outbox[_Closing](self._recorder, _BundleOutbox(self._journal, bundle))
        imported = await outbox.run(
            lambda keep: recording.import_records(
                self._recorder,
                patient,
                found.payloads,
                progress,
                class_map=class_map,
                vaults=self._vaults,
                bundle=bundle,
                keep_last=keep,
                unsorted=class_map is None,
            ),
            _Closing,
        )
        await outbox.complete()
        corrected = await self._recognising.correct(patient)
        if found.corrected and not corrected:
            notes += (
                f"new versions of earlier records: {len(found.corrected)}. Both stand until the network runs version 4 "
                "of the shared rules, and this patient's next import",
            )
        unserved = () if wallet is None else await enrolment.unserved(self._session, imported, self._others)
        kept = self._accounts.path(key) if isinstance(self._accounts, FolderAccounts) else None
        return Taken(
            file.path,
            imported,
            _sensitive(found.payloads),
            unserved,
            notes,
            known=found.known,
            corrected=corrected,
            wallet=kept,
            same=found.same,
        )

    async def correct(self, patient: bytes) -> int:
        """Have the new versions of an import that was cut off take the place of old ones. Returns how many."""
        return await self._recognising.correct(patient)

    async def _nothing(self, patient: bytes) -> Imported:
        """An import of a file of which all was recorded before."""
        general, _, _ = await recording.general_compartment(self._session, patient)
        height = int((await self._rpc.status())["height"])
        return Imported(patient, general, b"", (), (), (), height)

    async def _welcome(self, patient: Wallet, file: Checked, key: PatientKey) -> ClassMap:
        """Open the patient's account if need be, and have the patient ask for what comes. Returns the class map."""
        if self._welcomed is not None and patient.identity in self._welcomed:
            return self._welcomed[patient.identity]
        patient = await self._admit(patient, file, key)
        await writing.invite(Session(self._rpc, self._genesis, patient), self._session.identity)
        class_map = await recording.class_map_from(self._session, patient)
        if self._welcomed is not None:
            self._welcomed[patient.identity] = class_map
        return class_map

    async def _delivery_notes(self, patient: bytes, payloads: Sequence[Payload]) -> tuple[str, ...]:
        """How readers will see what comes without the patient's wallet, where that may surprise."""
        notes = []
        if await writing.lacks_reason(self._session, self._session.identity, patient):
            notes.append(
                "this institution has no reason to record for the patient, so readers see it last, as not confirmed, "
                "until the patient confirms it. Before the next file, the patient or who treats the patient can give a "
                f"reason: `consilium records order --patient {patient.hex()} --author {self._session.identity.hex()} "
                "--until 30d`"
            )
        if sensitive := _sensitive(payloads):
            notes.append(
                f"sensitive records: {sensitive}. Others than the patient read them only with a permit for every "
                "sensitive class, until `consilium records move` gives them their own, with the patient's wallet"
            )
        return tuple(notes)

    async def _admit(self, patient: Wallet, file: Checked, key: PatientKey) -> Wallet:
        """The patient's wallet, with the secrets of its compartments, whose custodians here have their shares."""
        own = Session(self._rpc, self._genesis, patient)
        others = await enrolment.admit(self._session, patient, self._others)
        await asyncio.to_thread(self._whose.opened, file, patient.identity)
        patient = await recording.open_compartments(
            own,
            patient,
            self._session.identity,
            lambda wallet: self._save(key, wallet),
            others=others,
        )
        if isinstance(self._accounts, FolderAccounts):  # nobody else is there to consent
            await representation.entrust(own, self._session.identity)
        return patient

    def _save(self, key: PatientKey, wallet: Wallet) -> None:
        if not isinstance(self._accounts, AccountElsewhere):
            self._accounts.save(key, wallet)


def _sensitive(payloads: Sequence[Payload]) -> int:
    """How many records are of other classes than the general one."""
    return sum(any(code != GENERAL for code in payload.classes) for payload in payloads)
