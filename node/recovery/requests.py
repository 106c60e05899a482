"""Pass an operator's recovery requests to the running node through a file in its data folder.

A request can stop a validator, so it needs write access to the node's files. The RPC token is not enough.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final, Literal

import msgspec

from consilium.ledger.errors import Refused
from consilium.runtime.files import exists, read_bounded, write_atomically

FILE: Final = "quorum-recovery.request"
REQUEST_BYTES_MAX: Final = 1_024


class Request(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An operator's request. `generation` and `block_hash` are those that the operator saw in the node's status."""

    id: str
    action: Literal["approve", "confirm"]
    generation: int
    block_hash: bytes
    distrust_vote_log: bool = False


def submit(data_dir: Path, request: Request) -> None:
    """Leave a request for the node."""
    write_atomically(data_dir / FILE, msgspec.json.encode(request))


def is_waiting(data_dir: Path) -> bool:
    """Return whether a request has not been taken yet."""
    return exists(data_dir / FILE)


def withdraw(data_dir: Path) -> None:
    """Remove a request that the node has not taken."""
    (data_dir / FILE).unlink(missing_ok=True)


def take(data_dir: Path) -> Request | None:
    """Remove and return the waiting request, if there is one. Raises Refused `recovery.refused` if it is malformed."""
    path = data_dir / FILE
    if not exists(path):
        return None
    try:
        return msgspec.json.decode(read_bounded(path, REQUEST_BYTES_MAX), type=Request)
    except msgspec.DecodeError as error:
        raise Refused("recovery.refused", f"{path}: {error}") from None
    finally:
        withdraw(data_dir)
