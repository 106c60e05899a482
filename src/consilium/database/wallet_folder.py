"""The institution's configured wallet folder, whose paths stand for the managed wallets in its database.

The folder itself holds only a passphrase file. This module imports no database library.
"""

from __future__ import annotations

import contextlib
import os
import re
import secrets
from pathlib import Path
from typing import Final

from consilium.config.layout import CONFIG_FILE, node_config
from consilium.config.loader import Config
from consilium.ledger.errors import Refused
from consilium.runtime import files

PASSPHRASE_FILE: Final = "passphrase"
PASSPHRASE_BYTES: Final = 32
NODE_LINK: Final = "node"
"""A symbolic link to the node's folder, in a wallet folder that is configured outside it."""
KEY_DIGITS: Final = 16
"""How many digits of the patient key appear in a wallet's name."""
WALLET_NAME: Final = re.compile(
    r"(?:(?P<account>[0-9a-f]{32})-(?P<digits>[0-9a-f]{16})|(?P<key>[0-9a-f]{64}))\.wallet"
)
"""A managed wallet's name: the account id and digits of the patient key, or in release 499cb9f the whole key."""
ACCOUNT_PREFIX: Final = re.compile(r"[0-9a-f]{4,32}")


def wallet_name(identity: bytes, patient_key: str) -> str:
    """Return the name of a managed wallet."""
    return f"{identity.hex()}-{patient_key[:KEY_DIGITS]}.wallet"


def folder_of(config: Config) -> Path | None:
    """Return the institution's wallet folder, or None if it has none."""
    return config.folder / config.intake.patients_folder if config.intake.patients_folder else None


def is_folder_of(config: Config, folder: Path) -> bool:
    """Return whether a path is the institution's wallet folder."""
    wallet_folder = folder_of(config)
    return wallet_folder is not None and os.path.realpath(wallet_folder) == os.path.realpath(folder)


def institution_of(folder: Path) -> Config | None:
    """Return the configuration that names a path as its wallet folder, or None if the path is an ordinary folder.

    Raises:
        Refused: `config.*` if the path is directly in a node's folder whose configuration is invalid.
    """
    absolute_folder = Path(os.path.abspath(folder))
    for node_folder in (absolute_folder, absolute_folder / NODE_LINK, *absolute_folder.parents):
        if os.path.isfile(node_folder / CONFIG_FILE):
            try:
                config = node_config(Path(os.path.realpath(node_folder)))
            except Refused:
                if node_folder == absolute_folder.parent:
                    raise
                continue
            if is_folder_of(config, absolute_folder):
                return config
    return None


def create_folder(config: Config) -> None:
    """Create the wallet folder and its passphrase file, if they are missing and this process may write there."""
    if (folder := folder_of(config)) is None:
        return
    with contextlib.suppress(OSError, Refused):
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        link_to_node(config, folder)
        if not files.exists(folder / PASSPHRASE_FILE):
            files.create_secret(folder / PASSPHRASE_FILE, secrets.token_hex(PASSPHRASE_BYTES))


def link_to_node(config: Config, folder: Path) -> None:
    """Let commands find the node's folder from a wallet folder that is outside it."""
    node_folder = config.folder.resolve()
    if not folder.resolve().is_relative_to(node_folder):
        with contextlib.suppress(FileExistsError):
            (folder / NODE_LINK).symlink_to(node_folder)


def folder_passphrase(folder: Path) -> str:
    """Return the passphrase in a wallet folder, or an empty string if it has none. Raises Refused `config.*`."""
    file = folder / PASSPHRASE_FILE
    return files.read_secret(file) if files.exists(file) else ""
