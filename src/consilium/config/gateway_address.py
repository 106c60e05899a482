"""The file in a node's data folder in which the FHIR gateway publishes its address for the node's portal."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from consilium.ledger.errors import Refused
from consilium.runtime.files import read_bounded, write_atomically

FILE: Final = "gateway.json"
BYTES_MAX: Final = 4_096


class GatewayAddress(msgspec.Struct, frozen=True):
    """The gateway's local port, and its public URL, which ends in `/fhir`."""

    port: int
    url: str = ""


def publish_address(folder: Path, address: GatewayAddress) -> None:
    """Write the FHIR gateway's address to a file in the node's data folder, where the portal finds it."""
    write_atomically(folder / FILE, msgspec.json.encode(address) + b"\n")


def remove_address(folder: Path, address: GatewayAddress) -> None:
    """Remove a stopping gateway's address, unless another gateway has published its own since."""
    if published(folder) == address:
        (folder / FILE).unlink(missing_ok=True)


def read(folder: Path, configured_url: str = "") -> str:
    """Return the gateway's published URL, or `configured_url` if the address file is missing or invalid."""
    address = published(folder)
    return configured_url.rstrip("/") if address is None else address.url


def published(folder: Path) -> GatewayAddress | None:
    """Return the address that a gateway has published, or None if the file is missing or invalid."""
    try:
        return msgspec.json.decode(read_bounded(folder / FILE, BYTES_MAX), type=GatewayAddress)
    except OSError, Refused, msgspec.DecodeError:
        return None
