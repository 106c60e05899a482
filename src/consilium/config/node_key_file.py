"""Encrypt the node's key under the institution's wallet, so that whatever protects the wallet protects both.

    encrypted file = "encrypted-1" SPACE public key SPACE nonce and encrypted seed, in hexadecimal

The encryption key derives from the wallet's secrets, so a new passphrase or token needs no change to this file. The
public key stays readable, because most commands need nothing else.
"""

from __future__ import annotations

import secrets
from contextlib import suppress
from pathlib import Path
from typing import Final

from consilium.client.crypto import boxes
from consilium.client.wallet import Wallet
from consilium.config.institution_wallet import open_wallet
from consilium.config.loader import Config
from consilium.ledger.crypto import SEED_BYTES, SigningKey
from consilium.ledger.errors import Refused
from consilium.runtime import files

_PURPOSE: Final = "node key"


def open_node_key(config: Config, wallet: Wallet | None = None, path: Path | None = None) -> SigningKey:
    """Load the node's key, or the one at `path`. An encrypted key needs `wallet`, or opens the configured one.

    Raises:
        Refused: `config.*` or `wallet.*`.
    """
    path = path or config.key_path
    if (encrypted_key := files.read_encrypted_key(path)) is None:
        return files.load_node_key(path)
    for secret in _required_wallet(config, wallet).secrets_for(_PURPOSE):
        with suppress(Refused):
            key = SigningKey(boxes.unlock(secret, encrypted_key.ciphertext))
            if key.public == encrypted_key.public:
                return key
    raise Refused("config.key_not_opened", f"{path} is damaged, or another wallet has encrypted it")


def create_node_key(config: Config, wallet: Wallet | None, path: Path) -> SigningKey:
    """Generate a key and save it at `path`, encrypted if `node.encrypt_key` is set. Raises as `open_node_key`."""
    if not config.node.encrypt_key:
        return files.create_node_key(path)
    key = SigningKey(secrets.token_bytes(SEED_BYTES))
    files.create_secret(path, _encrypted_text(key, _required_wallet(config, wallet)))
    return key


def encrypt_if_configured(config: Config, wallet: Wallet | None, path: Path) -> None:
    """Encrypt a plain key file if `node.encrypt_key` is set. Raises as `open_node_key`, or `cli.unwritable`."""
    if not (config.node.encrypt_key and files.exists(path)) or files.read_encrypted_key(path) is not None:
        return
    text = _encrypted_text(files.load_node_key(path), _required_wallet(config, wallet))
    try:  # Follow a symbolic link, because replacing it would leave the plain key at its target.
        files.write_atomically(path.resolve(), f"{text}\n".encode(), files.SECRET_MODE)
    except OSError as error:
        raise Refused("cli.unwritable", f"{path} cannot be encrypted: {error.strerror}") from None


def _encrypted_text(key: SigningKey, wallet: Wallet) -> str:
    ciphertext = boxes.lock(wallet.secrets_for(_PURPOSE)[0], key.seed)
    return f"{files.ENCRYPTED_KEY_MARK} {key.public.hex()} {ciphertext.hex()}"


def _required_wallet(config: Config, wallet: Wallet | None) -> Wallet:
    if wallet is None and not config.custodian.wallet_file:
        raise Refused("config.key_not_opened", "an encrypted node key needs `[custodian] wallet_file`")
    return wallet or open_wallet(config)
