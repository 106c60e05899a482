"""Resolve paths such as `node/patients/5b0c` to the managed wallets in an institution's database."""

from __future__ import annotations

import os
import secrets
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from consilium.client import wallet as wallets
from consilium.config.layout import CONFIG_FILE, wallet_path
from consilium.config.loader import Config, load_config
from consilium.config.wallet_passphrase import is_external, wallet_passphrase
from consilium.database.wallet_folder import ACCOUNT_PREFIX, WALLET_NAME, folder_passphrase, institution_of
from consilium.ledger.errors import Refused
from consilium.runtime.files import is_file, read_secret
from consilium.runtime.hardening import INSTITUTION_VARIABLE

if TYPE_CHECKING:
    from consilium.database.managed_wallets import ManagedWallets, StoredWallet


def managing_institution(path: Path) -> Config | None:
    """Return the configuration of the institution whose managed wallet a path names, or None for any other path."""
    is_managed_name = ACCOUNT_PREFIX.fullmatch(path.name) or WALLET_NAME.fullmatch(path.name)
    is_own_file = path.is_symlink() or (is_file(path) and not WALLET_NAME.fullmatch(path.name))
    return institution_of(path.parent) if is_managed_name and not is_own_file else None


def open_managed_wallets(config: Config, read_passphrase: Callable[..., str]) -> ManagedWallets:
    """Return an institution's managed wallets. `read_passphrase` is `appkit.cli.inputs.passphrase`.

    The database closes when nothing refers to it any more.

    Raises:
        Refused: `database.*`, `wallet.*`, `config.*` or `cli.no_passphrase`.
    """
    from consilium.database import open_database
    from consilium.database.managed_wallets import ManagedWallets

    passphrase_text = wallet_passphrase(
        config, lambda: read_passphrase(None, str(wallet_path(config)), variable=INSTITUTION_VARIABLE)
    )
    return ManagedWallets(open_database(config, wallets.load(wallet_path(config), passphrase_text)))


def external_passphrase(path: Path) -> str | None:
    """Return the passphrase of a node's institution wallet if a token or a command provides it, otherwise None.

    Raises:
        Refused: `wallet.*` or `config.*`.
    """
    try:
        config = load_config(path.parent / CONFIG_FILE)
    except Refused:
        return None
    return (
        wallet_passphrase(config)
        if is_external(config) and wallet_path(config).resolve() == path.resolve()
        else None
    )


def find_managed_wallet(store: ManagedWallets, path: Path) -> StoredWallet:
    """Return the wallet that a path names by its file name, its account id, or a prefix of that id.

    Raises:
        Refused: `wallet.missing` or `cli.ambiguous`.
    """
    name_match = WALLET_NAME.fullmatch(path.name)
    if name_match is not None and name_match["key"]:
        matches = list(filter(None, [store.of_person(name_match["key"])]))
    else:
        matches = store.starting_with(path.name if name_match is None else name_match["account"])
    if not matches:
        raise Refused("wallet.missing", f"{path}: this institution manages no such wallet")
    if len(matches) > 1:
        raise Refused(
            "cli.ambiguous",
            f"{path}: {len(matches)} wallets match this prefix; the first is {matches[0].name}",
        )
    return matches[0]


def load_managed(path: Path, passphrase: str) -> wallets.Wallet | None:
    """Open a managed wallet for `client.wallet.load`. Return None if the path is not in a node's wallet folder.

    Raises:
        Refused: `wallet.*`, `database.*`, `config.*`, `cli.ambiguous` or `cli.no_passphrase`.
    """
    if (config := managing_institution(path)) is None:
        return None
    store = open_managed_wallets(config, _without_prompt)
    with store.database:
        return store.paired(_unlock(find_managed_wallet(store, path), path, passphrase))


def save_managed(wallet: wallets.Wallet, path: Path, passphrase: str) -> bool:
    """Replace a managed wallet for `client.wallet.save`. Return False if the path names none.

    Raises the same errors as `load_managed`.
    """
    if (config := managing_institution(path)) is None:
        return False
    store = open_managed_wallets(config, _without_prompt)
    with store.database:
        try:
            stored_wallet = find_managed_wallet(store, path)
        except Refused as refusal:
            if refusal.code == "wallet.missing":
                return False
            raise
        store.save_change(
            stored_wallet.identity, _unlock(stored_wallet, path, passphrase), wallet, lambda: passphrase
        )
    return True


def _unlock(stored_wallet: StoredWallet, path: Path, passphrase: str) -> wallets.Wallet:
    """Open a wallet with its private passphrase or, if it has none, with that of its folder."""
    wallet, private_passphrase = stored_wallet.open(lambda: passphrase)
    expected_passphrase = folder_passphrase(path.parent) if private_passphrase is None else private_passphrase
    if not (
        expected_passphrase
        and secrets.compare_digest(os.fsencode(passphrase), os.fsencode(expected_passphrase))
    ):
        raise Refused("wallet.wrong_passphrase", str(path))
    return wallet


def _without_prompt(file: Path | None, wallet_label: str, *, variable: str) -> str:
    if passphrase := (os.environ.get(variable) if file is None else read_secret(file)):
        return passphrase
    raise Refused("cli.no_passphrase", f"for {wallet_label}; set {variable}")
