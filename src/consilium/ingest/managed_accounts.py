"""The importer's access to the managed wallets in the institution's database."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from consilium.client.wallet import Wallet, require_passphrase
from consilium.client.wallet.weak_passphrases import is_common, warn_if_common
from consilium.contracts.people import identity
from consilium.database import wallet_folder
from consilium.database.managed_wallets import ManagedWallets, StoredWallet
from consilium.ingest.validation.patient_identifiers import PatientKey
from consilium.ledger.errors import Refused

OPENED_MAX: Final = 256
"""The number of wallets that stay open, which must exceed the number of patients that are imported concurrently."""


class ManagedAccounts:
    """Implements `ingest.intake.Accounts` for one import. Methods block, and raise Refused `database.*`, `wallet.*`.

    Args:
        store: The managed wallets.
        folder: The institution's wallet folder, under which commands find them.
        passphrase: An operator's private passphrase, which also protects new wallets.
        only: The account to use for every patient key.
        reads_folder: Whether to try the folder's passphrase on a wallet that a private passphrase protects.
    """

    def __init__(
        self,
        store: ManagedWallets,
        folder: Path,
        passphrase: str | None = None,
        only: bytes | None = None,
        *,
        reads_folder: bool = False,
    ) -> None:
        self._store, self._folder, self._passphrase, self._only = store, folder, passphrase, only
        self._reads_folder = reads_folder
        self._opened: OrderedDict[PatientKey, tuple[StoredWallet, Wallet]] = OrderedDict()
        """Each patient's wallet as it was last returned or saved, from which `save` computes the changes."""

    @classmethod
    def open(cls, store: ManagedWallets, folder: Path, passphrase: str | None) -> ManagedAccounts:
        """Open the accounts for `records import`. The folder's own passphrase counts as none.

        A common passphrase causes a warning, unless earlier wallets may need it.
        """
        if passphrase is not None:
            require_passphrase(passphrase, f"wallets in {folder}")
        if store.database.config is not None:
            wallet_folder.create_folder(store.database.config)
        is_private = passphrase is not None and passphrase != wallet_folder.folder_passphrase(folder)
        if (
            passphrase
            and is_private
            and is_common(passphrase)
            and not any(one.is_sealed for one in store.all())
        ):
            warn_if_common(passphrase, f"wallets in {folder}")
        return cls(store, folder, passphrase if is_private else None)

    def patient(self, key: PatientKey) -> Wallet:
        """Return the patient's wallet, and create it first if they have none."""
        stored, opened = self._find(key), self._opened.pop(key, None)
        if stored is None:
            if self._only is not None:
                raise Refused("database.erased")
            wallet = Wallet.create("patient", identity.PATIENT)
            opened = StoredWallet.of(wallet, key, self._passphrase), wallet
            stored = self._store.add(opened[0])
        if opened is None or opened[0] != stored:
            opened = stored, self._store.open(stored, self._ask)
        self._keep_open(key, opened)
        return opened[1]

    def create_all(self, keys: Iterable[PatientKey]) -> None:
        """Create these patients' missing wallets in one commit, unless each needs a passphrase's slow encryption."""
        if self._only is not None or self._passphrase is not None:
            return
        new: dict[str, StoredWallet] = {}
        for key in keys:
            if key not in self._opened and self._find(key) is None:
                wallet = Wallet.create("patient", identity.PATIENT)
                stored = StoredWallet.of(wallet, key)
                new.setdefault(stored.digits, stored)
                self._keep_open(key, (stored, wallet))  # `patient` uses it only if the database has it.
        if new:
            self._store.add_all(list(new.values()))

    def known(self, key: PatientKey) -> bytes | None:
        """Return the account of the patient's wallet, or None if they have none."""
        if self._only is not None:
            return self._only
        stored = self._find(key)
        return None if stored is None else stored.identity

    def save(self, key: PatientKey, wallet: Wallet) -> None:
        """Store the changes to the wallet that `patient` returned last for this key."""
        if key not in self._opened:
            raise RuntimeError("a wallet must be opened before it is saved")
        stored, before = self._opened[key]
        self._store.save_change(stored.identity, before, wallet, self._ask)
        self._opened[key] = stored, wallet

    def path(self, key: PatientKey) -> Path | None:
        """Return the path under which commands find the wallet that `patient` returned last for this key."""
        opened = self._opened.get(key)
        return None if opened is None else self._folder / opened[0].name

    def _keep_open(self, key: PatientKey, opened: tuple[StoredWallet, Wallet]) -> None:
        self._opened[key] = opened
        if len(self._opened) > OPENED_MAX:
            self._opened.popitem(last=False)

    def _find(self, key: PatientKey) -> StoredWallet | None:
        return self._store.of_person(key) if self._only is None else self._store.of_account(self._only)

    def _ask(self) -> str:
        if (
            self._passphrase is None
            and self._reads_folder
            and (kept := wallet_folder.folder_passphrase(self._folder))
        ):
            return kept
        if self._passphrase is None:
            raise Refused("wallet.wrong_passphrase", "an operator's private passphrase protects this wallet")
        return self._passphrase
