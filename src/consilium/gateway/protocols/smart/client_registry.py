"""The registered SMART applications, and the web origins from which they may call the endpoint."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final
from urllib.parse import urlsplit

import sqlalchemy as sa

from consilium.database import Database, DatabaseTransaction, suspensions
from consilium.gateway.protocols.smart.clients import (
    PORTAL,
    PORTAL_PURPOSES,
    PORTAL_SCOPE,
    Client,
    describe_client,
    validate_client,
)
from consilium.gateway.protocols.smart.schema import CLIENT_ACCESS, CLIENTS, GRANTS, ORIGINS, SCHEMA
from consilium.gateway.protocols.smart.store import lookup, revoke_grants
from consilium.gateway.shared.state import rows
from consilium.ledger.errors import Refused

CLIENTS_MAX: Final = 1_000

_CLIENT: Final = CLIENTS.select().where(CLIENTS.c.id == sa.bindparam("of"))


class Clients:
    """The registry of SMART clients. It includes the portal as a built-in client whose URLs are `pages`.

    The constructor and all methods except `allows_origin` block, and raise Refused `database.*`.
    """

    def __init__(self, database: Database, pages: Sequence[str] = ()) -> None:
        database.prepare(SCHEMA)
        self._database = database
        portal = Client(PORTAL, "Consilium", tuple(pages), scope=PORTAL_SCOPE, purposes=PORTAL_PURPOSES)
        self._built_in = {PORTAL: portal} if pages else {}
        self._portal_origins = frozenset(map(_origin, pages))
        self._last_allowed: set[str] = set()

    def all(self) -> dict[str, Client]:
        """Return all clients by id, even if they are suspended."""
        with self._database.read() as transaction:
            pages = transaction.pages(CLIENTS)
            stored_clients = [transaction.unpack(row.value, Client) for page in pages for row in page]
        return {client.id: client for client in stored_clients} | self._built_in

    def listing(self) -> list[dict[str, Any]]:
        """Return every client's description, ordered by id."""
        return [describe_client(client) for _, client in sorted(self.all().items())]

    def find(self, client_id: str) -> Client | None:
        """Return a client by id, or None. Raises Refused `smart.suspended` after a restore without the journal."""
        with self._database.read() as transaction:
            if suspensions.is_suspended(transaction, CLIENT_ACCESS):
                raise Refused("smart.suspended")
            if client_id in self._built_in:
                return self._built_in[client_id]
            row = transaction.execute(_CLIENT, {"of": lookup(self._database, "client", client_id)}).first()
            return None if row is None else transaction.unpack(row.value, Client)

    def add(self, client: Client) -> None:
        """Register an application. Raises Refused `smart.bad_client`, `smart.client_exists`."""
        validate_client(client)
        other_clients = (
            (other_client for other_client in self.all().values() if other_client.id != client.id)
            if client.cds_issuer
            else ()
        )
        if conflicting_client := next(
            (other_client for other_client in other_clients if other_client.cds_issuer == client.cds_issuer),
            None,
        ):
            raise Refused("smart.bad_client", f"{conflicting_client.id} already has this CDS Hooks issuer")
        with self._database.write() as transaction:
            if client.id == PORTAL or not save_client(transaction, client):
                raise Refused("smart.client_exists", client.id)
            if rows.count(transaction, CLIENTS) > CLIENTS_MAX:
                raise Refused("smart.bad_client", f"at most {CLIENTS_MAX} applications can be registered")

    def remove(self, client_id: str) -> None:
        """Unregister an application, and revoke its tokens. Raises Refused `smart.unknown_client`."""
        client_hash = lookup(self._database, "client", client_id)
        with self._database.write() as transaction:
            if not transaction.execute(CLIENTS.delete().where(CLIENTS.c.id == client_hash)).rowcount:
                raise Refused("smart.unknown_client", client_id)
            transaction.execute(ORIGINS.delete().where(ORIGINS.c.client == client_hash))
            revoke_grants(transaction, GRANTS.c.client == client_hash)

    async def allows_origin(self, origin: str) -> bool:
        """Return whether an origin is that of a registered redirect URI.

        If the database fails, return the last answer, so that a browser application can read the 503 response.
        """
        if origin in self._portal_origins:
            return True
        try:
            is_allowed = await self._database.query(self._is_registered, origin)
        except Refused:
            return origin in self._last_allowed
        (self._last_allowed.add if is_allowed else self._last_allowed.discard)(origin)
        return is_allowed

    def _is_registered(self, origin: str) -> bool:
        with self._database.read() as transaction:
            is_origin = ORIGINS.c.origin == lookup(self._database, "origin", origin)
            return rows.first(transaction, ORIGINS, is_origin) is not None


def save_client(transaction: DatabaseTransaction, client: Client) -> bool:
    """Write a client's rows. Return False, and change nothing, if its id is taken."""
    client_hash = lookup(transaction.database, "client", client.id)
    if not transaction.insert_new(CLIENTS, {"id": client_hash, "value": transaction.pack(None, client)}):
        return False
    origin_hashes = {
        lookup(transaction.database, "origin", _origin(redirect_uri)) for redirect_uri in client.redirects
    }
    transaction.insert(
        ORIGINS, [{"origin": origin_hash, "client": client_hash} for origin_hash in origin_hashes]
    )
    return True


def _origin(address: str) -> str:
    parts = urlsplit(address)
    return f"{parts.scheme}://{parts.netloc}"
