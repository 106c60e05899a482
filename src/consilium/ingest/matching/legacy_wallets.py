"""Import the wallet files in the institution's configured wallet folder. Other files and folders are never touched."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from consilium.client.wallet import WALLET_BYTES_MAX
from consilium.config.loader import Config
from consilium.database import DatabaseTransaction, wallet_folder
from consilium.database.managed_wallets import ManagedWallets, StoredWallet
from consilium.database.wallet_folder import KEY_DIGITS, WALLET_NAME
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.validation.patient_identifiers import PatientKey
from consilium.ledger.errors import Refused
from consilium.runtime.files import is_dir, names_in, read_bounded


def paths(config: Config) -> Iterator[Path]:
    """Yield the managed wallets' files. A symbolic link is skipped, because its target belongs to someone else."""
    if (folder := wallet_folder.folder_of(config)) is None or not is_dir(folder):
        return
    names = [name for name in names_in(folder) if WALLET_NAME.fullmatch(name)]
    if names:
        wallet_folder.link_to_node(config, folder)
    yield from (folder / name for name in names if not (folder / name).is_symlink())


def load(transaction: DatabaseTransaction, path: Path) -> None:
    """Import a wallet file. Decrypt it only if its account cannot be identified otherwise, or if it must be merged."""
    if (name_match := WALLET_NAME.fullmatch(path.name)) is None:
        raise ValueError("the file is not a managed wallet")
    wallets = ManagedWallets(transaction.database, is_prepared=True)
    file_wallet = StoredWallet(
        bytes.fromhex(name_match["account"] or ""),
        name_match["digits"] or name_match["key"][:KEY_DIGITS],
        read_bounded(path, WALLET_BYTES_MAX),
        is_sealed=True,
        folder_passphrase=wallet_folder.folder_passphrase(path.parent),
        added_ms=max(0, path.stat().st_mtime_ns // 1_000_000),
    )
    if not file_wallet.identity:
        known_patients = IntakeJournal(transaction.database, is_prepared=True).known_by(
            PatientKey(name_match["key"])
        )
        account_ids = [patient.identity for patient in known_patients if patient.person == name_match["key"]]
        file_wallet = file_wallet._replace(
            identity=account_ids[0]
            if len(account_ids) == 1
            else file_wallet.open(_reject_passphrase_prompt)[0].identity
        )
    database_wallet = wallets.of_account(file_wallet.identity)
    if database_wallet is None:
        wallets.put(file_wallet)
    elif (
        database_wallet.contents != file_wallet.contents
    ):  # An operator has put an older or newer copy of the file back.
        current_wallet, imported_wallet = (
            database_wallet.open(_reject_passphrase_prompt)[0],
            file_wallet.open(_reject_passphrase_prompt)[0],
        )
        if imported_wallet.root != current_wallet.root:
            raise Refused("wallet.changed", "the database has another wallet for this account")
        merged_wallet = current_wallet.keeping(*imported_wallet.compartments, *current_wallet.compartments)
        wallets.put(
            database_wallet._replace(contents=merged_wallet.encoded(), is_sealed=False, folder_passphrase="")
        )


def _reject_passphrase_prompt() -> str:
    raise Refused(
        "wallet.wrong_passphrase",
        "the folder's passphrase does not open this wallet; move it to another folder",
    )
