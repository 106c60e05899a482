"""Read payment notes from a file. Earlier releases stored notes this way, and users without a database still do."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Final

from consilium.appkit import exists
from consilium.client import read_bounded
from consilium.ledger.api import Refused

FOLDER: Final = "accounts"
NOTES_FILE: Final = "notes"
NOTES_BYTES_MAX: Final = 64 * 1024 * 1024


def read_notes(path: Path) -> dict[bytes, str]:
    """Return the notes in a file by transaction id. Raises Refused `cli.bad_value` if the file is malformed."""
    if not exists(path):
        return {}
    try:
        lines = read_bounded(path, NOTES_BYTES_MAX).decode().splitlines()
        return {bytes.fromhex(line[:64]): str(json.loads(line[65:])) for line in lines}
    except (ValueError, RecursionError) as error:
        raise Refused("cli.bad_value", f"{path}: {error}") from None
