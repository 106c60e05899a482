"""Store the deals (key generation contributions) that define the tag key.

Each share is encrypted to its institution's public key, so the file is encrypted again under a symmetric key.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from consilium.client.crypto.sharing import CUSTODIANS_MAX
from consilium.client.crypto.tag_keys import DEAL_BYTES_MAX, Deal
from consilium.client.wallet import Wallet
from consilium.ledger import codec
from consilium.node.stores.encryption import EncryptedFiles
from consilium.runtime import files

PATIENTS_FOLDER: Final = "patients"
"""The name of the key file's folder, inside the node's data folder."""
KEY_FILE: Final = "key"
OWN_DEAL_FILE: Final = "own-deal"
"""The node's contribution to a key that the providers are still generating."""
LEGACY_INDEX_FILE: Final = "directory.sqlite"
KEY_FILE_BYTES_MAX: Final = CUSTODIANS_MAX * (DEAL_BYTES_MAX + 8)


def write_deals(folder: Path, deals: Sequence[Deal], wallet: Wallet, name: str = KEY_FILE) -> None:
    """Durably replace the stored deals."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    EncryptedFiles(wallet).write(folder / name, codec.encode(list(deals)))


def read_deals(folder: Path, wallet: Wallet, name: str = KEY_FILE) -> tuple[Deal, ...]:
    """Return the stored deals, or none if there is no file. Raises Refused `config.*`, `codec.*`."""
    path = folder / name
    if not files.exists(path):
        return ()
    return tuple(
        codec.decode(EncryptedFiles(wallet).read(path, KEY_FILE_BYTES_MAX), list[Deal], KEY_FILE_BYTES_MAX)
    )
