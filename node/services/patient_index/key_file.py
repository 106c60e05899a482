"""The deals that make the tag key, as a node keeps them: a file that holds no secret.

Each deal has a parcel for the institution, sealed to its wallet. So a lost file is replaced by any other member's.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from consilium.client.crypto.sharing import CUSTODIANS_MAX
from consilium.client.crypto.tag_keys import DEAL_BYTES_MAX, Deal
from consilium.ledger import codec
from consilium.runtime import files

PATIENTS_FOLDER: Final = "patients"
"""Below the node's data folder."""
KEY_FILE: Final = "key"
KEY_FILE_BYTES_MAX: Final = CUSTODIANS_MAX * (DEAL_BYTES_MAX + 8)


def write_deals(folder: Path, deals: Sequence[Deal]) -> None:
    """Keep the deals in place of others. Durable on return."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    files.write_atomically(folder / KEY_FILE, codec.encode(list(deals)), files.SECRET_MODE)


def read_deals(folder: Path) -> tuple[Deal, ...]:
    """The deals; none where there is no file. Raises Refused `config.*`, `codec.*`."""
    path = folder / KEY_FILE
    if not path.exists():
        return ()
    return tuple(codec.decode(files.read_bounded(path, KEY_FILE_BYTES_MAX), list[Deal], KEY_FILE_BYTES_MAX))
