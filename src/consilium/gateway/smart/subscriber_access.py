"""Authorise subscribers after their original access token has expired.

A user stays authorised while they have an active login through the same application. A backend service stays
authorised while it is registered for the same practitioner. The login or registration must include the subscription's
read scopes, so that no event is lost silently.
"""

from __future__ import annotations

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
        client, granted = access
        try:
            session = await self._shifts.session(who.practitioner)
        except Refused as refusal:
            if not refusal.code.startswith(GONE):
                raise
            return None
        return FhirRequester(
            session=session,
            purpose=granted.purpose or TREATMENT,
            scopes=granted,
            patient=who.patient,
            application=bytes.fromhex(client.application) if client.application else None,
            automated=True,
            is_service=client.is_service,
        )

    def _access(self, who: Subscriber) -> tuple[Client, scopes.ScopeSet] | None:
        """Return the subscriber's client and scopes, or None if no registration or login includes these any longer."""
        client = self._clients.find(who.client)
        if client is None:
            return None
        if client.is_service:
            current = [client.scope] if client.answers == who.practitioner.hex() else []
        else:
            grants = self._store.grants_of(who.practitioner)
            current = [one.scope for one in grants if (one.client, one.patient) == (who.client, who.patient)]
        narrowed = (scopes.read(one).narrowed_to(who.scope) for one in current)
        return next(((client, one) for one in narrowed if one is not None), None)
