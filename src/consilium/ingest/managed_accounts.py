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
from consilium.formats import strict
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
        only_account: The account to use for every patient key.
        reads_folder: Whether to try the folder's passphrase on a wallet that a private passphrase protects.
    """

    def __init__(
        self,
        store: ManagedWallets,
        folder: Path,
        passphrase: str | None = None,
        only_account: bytes | None = None,
        *,
        reads_folder: bool = False,
    ) -> None:
        self._store, self._folder, self._passphrase, self._only_account = (
            store,
            folder,
            passphrase,
            only_account,
        )
        self._reads_folder = reads_folder
        self._open_wallets: OrderedDict[PatientKey, tuple[StoredWallet, Wallet]] = OrderedDict()
        """Each patient's wallet as it was last returned or saved, from which `save` computes the changes."""

    @classmethod
    def open(cls, store: ManagedWallets, folder: Path, passphrase: str | None) -> ManagedAccounts:
        """Open the managed accounts for `records import`. Passing the folder's own passphrase is the same as passing
        none.

        A common passphrase causes a warning, unless existing wallets may already be encrypted with it.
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
            and not any(stored_wallet.is_sealed for stored_wallet in store.all())
        ):
            warn_if_common(passphrase, f"wallets in {folder}")
        if is_private:
            strict.note(
                f"Warning: your passphrase will protect new wallets in {folder}, so the gateway cannot open them, "
                "for example to invite a patient. To avoid that, import without CONSILIUM_PASSPHRASE and "
                "--passphrase-file."
            )
        return cls(store, folder, passphrase if is_private else None)

    def only(self, account: bytes) -> ManagedAccounts:
        """Return one of these accounts, with the same passphrase."""
        return ManagedAccounts(
            self._store, self._folder, self._passphrase, account, reads_folder=self._reads_folder
        )

    def patient(self, key: PatientKey) -> Wallet:
        """Return the patient's wallet, and create it first if they have none."""
        stored_wallet, stored_and_open = self._find(key), self._open_wallets.pop(key, None)
        if stored_wallet is None:
            if self._only_account is not None:
                raise Refused("database.erased")
            wallet = self._store.paired(Wallet.create("patient", identity.PATIENT))
            stored_and_open = StoredWallet.of(wallet, key, self._passphrase), wallet
            stored_wallet = self._store.add(stored_and_open[0])
        if stored_and_open is None or stored_and_open[0] != stored_wallet:
            stored_and_open = stored_wallet, self._store.open(stored_wallet, self._get_passphrase)
        self._keep_open(key, stored_and_open)
        return stored_and_open[1]

    def create_all(self, keys: Iterable[PatientKey]) -> None:
        """Create these patients' missing wallets in one commit. Do nothing if a passphrase is set, because encrypting
        each wallet with it is slow.
        """
        if self._only_account is not None or self._passphrase is not None:
            return
        new_by_digits: dict[str, StoredWallet] = {}
        for key in keys:
            if key not in self._open_wallets and self._find(key) is None:
                wallet = self._store.paired(Wallet.create("patient", identity.PATIENT))
                stored_wallet = StoredWallet.of(wallet, key)
                new_by_digits.setdefault(stored_wallet.digits, stored_wallet)
                self._keep_open(
                    key, (stored_wallet, wallet)
                )  # `patient` uses it only if the database has it.
        if new_by_digits:
            self._store.add_all(list(new_by_digits.values()))

    def find_account(self, key: PatientKey) -> bytes | None:
        """Return the account of the patient's wallet, or None if they have none."""
        if self._only_account is not None:
            return self._only_account
        stored_wallet = self._find(key)
        return None if stored_wallet is None else stored_wallet.identity

    def save(self, key: PatientKey, wallet: Wallet) -> None:
        """Store the changes to the wallet that `patient` returned last for this key."""
        if key not in self._open_wallets:
            raise RuntimeError("a wallet must be opened before it is saved")
        stored_wallet, previous_wallet = self._open_wallets[key]
        self._store.save_change(stored_wallet.identity, previous_wallet, wallet, self._get_passphrase)
        self._open_wallets[key] = stored_wallet, wallet

    def path(self, key: PatientKey) -> Path | None:
        """Return the path under which commands find the wallet that `patient` returned last for this key."""
        stored_and_open = self._open_wallets.get(key)
        return None if stored_and_open is None else self._folder / stored_and_open[0].name

    def _keep_open(self, key: PatientKey, stored_and_open: tuple[StoredWallet, Wallet]) -> None:
        self._open_wallets[key] = stored_and_open
        if len(self._open_wallets) > OPENED_MAX:
            self._open_wallets.popitem(last=False)

    def _find(self, key: PatientKey) -> StoredWallet | None:
        return (
            self._store.of_person(key)
            if self._only_account is None
            else self._store.of_account(self._only_account)
        )

    def _get_passphrase(self) -> str:
        if (
            self._passphrase is None
            and self._reads_folder
            and (folder_passphrase := wallet_folder.folder_passphrase(self._folder))
        ):
            return folder_passphrase
        if self._passphrase is None:
            raise Refused("wallet.wrong_passphrase", "an operator's private passphrase protects this wallet")
        return self._passphrase
