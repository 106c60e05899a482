"""Resolve paths such as `node/patients/5b0c` to the managed wallets in an institution's database."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from consilium.client import wallet as wallets
from consilium.config.layout import wallet_path
from consilium.config.loader import Config
from consilium.database.wallet_folder import ACCOUNT_PREFIX, WALLET_NAME, institution_of
from consilium.ledger.errors import Refused
from consilium.runtime.hardening import INSTITUTION_VARIABLE

if TYPE_CHECKING:
    from consilium.database.managed_wallets import ManagedWallets, StoredWallet


def managing_institution(path: Path) -> Config | None:
    """Return the configuration of the institution whose managed wallet a path names, or None for any other path."""
    is_managed_name = ACCOUNT_PREFIX.fullmatch(path.name) or WALLET_NAME.fullmatch(path.name)
    is_own_file = path.is_symlink() or (path.is_file() and not WALLET_NAME.fullmatch(path.name))
    return institution_of(path.parent) if is_managed_name and not is_own_file else None


def open_managed_wallets(config: Config, passphrase: Callable[..., str]) -> ManagedWallets:
    """Return an institution's managed wallets. `passphrase` is `appkit.cli.inputs.passphrase`.

    The database closes when nothing refers to it any more.

    Raises:
        Refused: `database.*`, `wallet.*`, `config.*` or `cli.no_passphrase`.
    """
    from consilium.database import open_database
    from consilium.database.managed_wallets import ManagedWallets

    file, named = wallet_path(config), config.custodian.passphrase_file
    secret = passphrase(config.folder / named if named else None, str(file), variable=INSTITUTION_VARIABLE)
    return ManagedWallets(open_database(config, wallets.load(file, secret)))


def find_managed_wallet(store: ManagedWallets, path: Path) -> StoredWallet:
    """Return the wallet that a path names by its file name, its account id, or a prefix of that id.

    Raises:
        Refused: `wallet.missing` or `cli.ambiguous`.
    """
    name = WALLET_NAME.fullmatch(path.name)
    if name is not None and name["key"]:
        found = list(filter(None, [store.of_person(name["key"])]))
    else:
        found = store.starting_with(path.name if name is None else name["account"])
    if not found:
        raise Refused("wallet.missing", f"{path}: this institution manages no such wallet")
    if len(found) > 1:
        raise Refused(
            "cli.ambiguous", f"{path}: {len(found)} wallets match this prefix; the first is {found[0].name}"
        )
    return found[0]
