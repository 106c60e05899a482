"""Import an earlier release's folder of proposed consents."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from consilium.config.loader import Config
from consilium.database import DatabaseTransaction
from consilium.gateway.protocols.consent.schema import save_proposal
from consilium.gateway.shared.state.legacy import endpoint_paths, modified_ms, require_stopped

_NAME: Final = re.compile(r"([0-9a-f]{32})\.([0-9a-f]{32})\.json")


def paths(config: Config) -> list[Path]:
    """Return the path of the legacy folder of proposals, which may not exist."""
    return endpoint_paths(config, "consents")


def load(transaction: DatabaseTransaction, path: Path) -> None:
    """Import the proposals, oldest first. Other files are remains of interrupted writes."""
    require_stopped(path)
    for file in sorted(path.iterdir(), key=modified_ms):
        if name_match := _NAME.fullmatch(file.name):
            save_proposal(
                transaction, name_match[2], bytes.fromhex(name_match[1]), file.read_bytes(), modified_ms(file)
            )
