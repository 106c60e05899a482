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
from consilium.runtime.files import names_in, read_bounded


def paths(config: Config) -> Iterator[Path]:
    """Yield the managed wallets' files. A symbolic link is skipped, because its target belongs to someone else."""
    if (folder := wallet_folder.folder_of(config)) is None or not folder.is_dir():
        return
    names = [name for name in names_in(folder) if WALLET_NAME.fullmatch(name)]
    if names:
        wallet_folder.link_to_node(config, folder)
    yield from (folder / name for name in names if not (folder / name).is_symlink())


def load(transaction: DatabaseTransaction, path: Path) -> None:
    """Import a wallet file without opening it, unless only its contents tell its account or it must be merged."""
    if (name := WALLET_NAME.fullmatch(path.name)) is None:
        raise ValueError("it is not a managed wallet")
    wallets = ManagedWallets(transaction.database, is_prepared=True)
    stored = StoredWallet(
        bytes.fromhex(name["account"] or ""),
        name["digits"] or name["key"][:KEY_DIGITS],
        read_bounded(path, WALLET_BYTES_MAX),
        is_sealed=True,
        folder_passphrase=wallet_folder.folder_passphrase(path.parent),
        added_ms=max(0, path.stat().st_mtime_ns // 1_000_000),
    )
    if not stored.identity:
        known = IntakeJournal(transaction.database, is_prepared=True).known_by(PatientKey(name["key"]))
        owners = [one.identity for one in known if one.person == name["key"]]
        stored = stored._replace(identity=owners[0] if len(owners) == 1 else stored.open(_ask)[0].identity)
    existing = wallets.of_account(stored.identity)
    if existing is None:
        wallets.put(stored)
    elif existing.contents != stored.contents:  # An operator has put an older or newer copy of the file back.
        current, copy = existing.open(_ask)[0], stored.open(_ask)[0]
        if copy.root != current.root:
            raise Refused("wallet.changed", "the database has another wallet for this account")
        merged = current.keeping(*copy.compartments, *current.compartments)
        wallets.put(existing._replace(contents=merged.encoded(), is_sealed=False, folder_passphrase=""))


def _ask() -> str:
    raise Refused(
        "wallet.wrong_passphrase", "the folder's passphrase does not open it; move it to another folder"
    )
