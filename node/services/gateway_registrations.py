"""Read the gateway's clients, staff and roles from the institution's database."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from consilium.runtime.clock import wall_ms

if TYPE_CHECKING:
    from consilium.appkit.policy.access import Assignment
    from consilium.database import Database


def list_clients(database: Database) -> list[dict[str, Any]]:
    """Return the registered applications, without the digests of their secrets. This blocks."""
    from consilium.gateway.protocols.smart.client_registry import Clients

    return Clients(database).listing()


def list_staff(database: Database) -> list[dict[str, Any]]:
    """Return the staff's logins, without their keys. This blocks."""
    from consilium.gateway.protocols.smart.store import Store

    return Store(database, wall_ms).staff_listing()


def roles_of(database: Database, practitioner: bytes) -> Assignment:
    """Return a practitioner's roles. This blocks."""
    from consilium.gateway.protocols.applications.roles import StaffRoles

    return StaffRoles(database).assignment(practitioner)


def is_gateway_key(
    database: Database, practitioner: bytes, key: bytes, time_ms: int, *, is_permanent: bool
) -> bool:
    """Return whether a key is one with which the gateway signs for a practitioner. This blocks."""
    from consilium.gateway.protocols.smart.staff_keys import permanent_wallets
    from consilium.gateway.protocols.smart.store import Store

    store = Store(database, lambda: time_ms)
    if any(session_key.key == key for session_key in store.shifts(practitioner)):
        return True
    if not is_permanent or database.wallet is None or (person := store.person_of(practitioner)) is None:
        return False
    return any(wallet.signing.public == key for wallet in permanent_wallets(database.wallet, person))
