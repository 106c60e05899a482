"""Encrypt a file for one recipient in the GA4GH format Crypt4GH."""

from __future__ import annotations

from pathlib import Path
from typing import IO, Final

from consilium.applications.genomes.errors import BAD_KEY
from consilium.applications.genomes.formats.libraries import library
from consilium.client import boxes, read_given
from consilium.ledger.api import KEY_BYTES, Refused

KEY_FILE_BYTES_MAX: Final = 4096
_X25519_CHACHA20_POLY1305: Final = 0


def read_public_key(path: Path) -> bytes:
    """Read a recipient's public key.

    Args:
        path: A Crypt4GH or OpenSSH Ed25519 public key file.

    Returns:
        The X25519 key.

    Raises:
        Refused: `genomes.bad_key`, `genomes.extra_missing` or `cli.unreadable`.
    """
    keys_module = library("crypt4gh.keys")
    if b"PRIVATE KEY" in read_given(path, KEY_FILE_BYTES_MAX):
        raise BAD_KEY(f"{path} is a private key")
    try:
        key = bytes(keys_module.get_public_key(path))
        if len(key) == KEY_BYTES:
            boxes.seal_to(key, b"")  # This refuses a key with which no secret can be shared.
            return key
    except ValueError, NotImplementedError, AssertionError, RuntimeError, Refused:
        pass
    raise BAD_KEY(f"{path} contains no usable public key")


def encrypt(source: IO[bytes], target: IO[bytes], recipient_key: bytes) -> None:
    """Encrypt a stream. The sender's key is used only once, so the file does not identify its sender."""
    sender_key = boxes.new_box_key().secret
    library("crypt4gh.lib").encrypt([(_X25519_CHACHA20_POLY1305, sender_key, recipient_key)], source, target)
