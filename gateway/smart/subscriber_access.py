"""Authorise subscribers after their original access token has expired.

A user stays authorised while they have an active login through the same application. A backend service stays
authorised while it is registered for the same practitioner.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from consilium.gateway.core.requester import TREATMENT, FhirRequester
from consilium.gateway.core.subscribers import Subscriber
from consilium.gateway.smart import scopes
from consilium.gateway.smart.client_registry import Clients
from consilium.gateway.smart.clients import Client
from consilium.gateway.smart.session_keys import SessionKeyManager
from consilium.gateway.smart.store import Store
from consilium.ledger.errors import Refused

GONE: Final = ("identity.", "session")
"""The prefixes of ledger errors that mean that a user's access has ended."""


class SubscriberAccess:
    """Implements `subscribers.Subscribers` with the login store and the client registry."""

    def __init__(self, clients: Clients, store: Store, shifts: SessionKeyManager) -> None:
        self._clients = clients
        self._store = store
        self._shifts = shifts

    async def client_of(self, token: str) -> str:
        """Return the client id to which a token was issued. Raises Refused `gateway.unauthorised`."""
        known = await self._store.database.query(self._store.token, token)
        if known is None:
            raise Refused("gateway.unauthorised", "the token is unknown or has expired")
        return known.grant.client

    async def stands(self, who: Subscriber) -> bool:
        """Return whether the subscriber still has an active login or registration."""
        return await self._store.database.query(self._access, who) is not None

    async def again(self, who: Subscriber) -> FhirRequester | None:
        """Return a current requester for the subscriber, or None if their access has ended."""
        if (access := await self._store.database.query(self._access, who)) is None:
            return None
        client, scope = access
        try:
            session = await self._shifts.session(who.practitioner)
        except Refused as refusal:
            if not refusal.code.startswith(GONE):
                raise
            return None
        granted = scopes.read(scope)
        if who.scope:
            granted = replace(granted, rights=scopes.intersection(scopes.read(who.scope), granted))
        return FhirRequester(
            session=session,
            purpose=granted.purpose or TREATMENT,
            scopes=granted,
            patient=who.patient,
            application=bytes.fromhex(client.application) if client.application else None,
            automated=True,
        )

    def _access(self, who: Subscriber) -> tuple[Client, str] | None:
        """Return the subscriber's client and current scope, or None if their access has ended."""
        client = self._clients.find(who.client)
        if client is None:
            return None
        if client.is_service:
            return (client, client.scope) if client.answers == who.practitioner.hex() else None
        return next(
            (
                (client, one.scope)
                for one in self._store.grants_of(who.practitioner)
                if (one.client, one.patient) == (who.client, who.patient)
            ),
            None,
        )
