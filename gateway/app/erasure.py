"""Delete the endpoint's files about erased patients. The node does this, because the endpoint may not be running."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path
from typing import Final

from consilium.client.wallet import Wallet
from consilium.gateway.core.settings import DRAFTS_FOLDER
from consilium.gateway.staff import erasure as staffroom
from consilium.runtime.files import names_in

_DRAFT: Final = re.compile(r"([0-9a-f]{32})\.")


def clear_erased(folder: Path, wallet: Wallet, is_erased: Callable[[bytes], bool]) -> None:
    """Delete erased patients' drafts and handovers from the endpoint's `folder`. Blocks on disk I/O."""
    staffroom.clear_erased(folder, wallet, is_erased)
    for name in names_in(folder / DRAFTS_FOLDER):
        whose = _DRAFT.match(name)
        if whose is not None and is_erased(bytes.fromhex(whose[1])):
            (folder / DRAFTS_FOLDER / name).unlink(missing_ok=True)
