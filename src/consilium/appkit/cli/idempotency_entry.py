"""The stored outbox entry of an idempotent command, and its file format."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Final

import msgspec

from consilium.client.session import Keep as Keep
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import TRANSACTION_BYTES_MAX
from consilium.runtime.files import read_bounded

SENT, TOLD = ".sent", ".told"
"""File suffixes for an entry whose result has not been reported to the user, and one whose result has."""
FILE_BYTES_MAX: Final = 512 * 1024
BESIDE_MAX: Final = 1_000


class OutboxEntry(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A stored outbox entry: the signed transaction and the values stored with it."""

    transaction: Annotated[bytes, msgspec.Meta(max_length=TRANSACTION_BYTES_MAX)]
    beside: Annotated[tuple[str, ...], msgspec.Meta(max_length=BESIDE_MAX)]


def read_entry(path: Path) -> OutboxEntry:
    """Read an entry's file. Raises Refused `cli.bad_value` if it is malformed."""
    try:
        return msgspec.json.decode(read_bounded(path, FILE_BYTES_MAX), type=OutboxEntry)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Refused("cli.bad_value", f"{path}: {error}") from None
