"""Read the gateway's clients and staff for an operator who has the node's token but not the wallet's passphrase."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from consilium.runtime.clock import wall_ms

if TYPE_CHECKING:
    from consilium.database import Database


def list_clients(database: Database) -> list[dict[str, Any]]:
    """Return the registered applications, without the digests of their secrets. This blocks."""
    from consilium.gateway.smart.client_registry import Clients

    return Clients(database).listing()


def list_staff(database: Database) -> list[dict[str, Any]]:
    """Return the staff's logins, without their keys. This blocks."""
    from consilium.gateway.smart.store import Store

    return Store(database, wall_ms).staff_listing()
