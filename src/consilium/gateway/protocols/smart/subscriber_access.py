"""Authorise subscribers after their original access token has expired.

A user stays authorised while they have an active login through the same application. A backend service stays
authorised while it is registered for the same practitioner. The login or registration must include the subscription's
read scopes, so that no event is lost silently.
"""

from __future__ import annotations

from typing import Final

from consilium.gateway.protocols.smart import scopes
from consilium.gateway.protocols.smart.client_registry import Clients
from consilium.gateway.protocols.smart.clients import Client
from consilium.gateway.protocols.smart.login_checks import LoginChecks
from consilium.gateway.protocols.smart.session_keys import SessionKeyManager
from consilium.gateway.protocols.smart.store import Grant, Store
from consilium.gateway.shared.core.requester import TREATMENT, FhirRequester
from consilium.gateway.shared.core.subscribers import Subscriber
from consilium.ledger.errors import Refused

ACCESS_ENDED_PREFIXES: Final = ("identity.", "session")
"""The prefixes of ledger errors that mean that a user's access has ended."""


class SubscriberAccess:
    """Implements `subscribers.Subscribers` with the login store and the client registry."""

    def __init__(
        self,
        clients: Clients,
        store: Store,
        session_keys: SessionKeyManager,
        login_checks: LoginChecks | None = None,
    ) -> None:
        self._clients = clients
        self._store = store
        self._session_keys = session_keys
        self._login_checks = login_checks

    async def client_of(self, token: str) -> str:
        """Return the client id to which a token was issued. Raises Refused `gateway.unauthorised`."""
        stored_token = await self._store.database.query(self._store.token, token)
        if stored_token is None:
            raise Refused("gateway.unauthorised", "the token is unknown or has expired")
        return stored_token.grant.client

    async def is_authorised(self, subscriber: Subscriber) -> bool:
        """Return whether the subscriber still has an active login or registration."""
        return await self._store.database.query(self._access, subscriber) is not None

    async def reauthorise(self, subscriber: Subscriber) -> FhirRequester | None:
        """Return a current requester for the subscriber, or None if their access has ended."""
        if self._login_checks is not None:
            for grant in await self._store.database.query(self._grants, subscriber):
                await self._login_checks.note_use(grant)
        if (access := await self._store.database.query(self._access, subscriber)) is None:
            return None
        client, granted_scopes = access
        try:
            session = await self._session_keys.session(subscriber.practitioner)
        except Refused as refusal:
            if not refusal.code.startswith(ACCESS_ENDED_PREFIXES):
                raise
            return None
        return FhirRequester(
            session=session,
            purpose=granted_scopes.purpose or TREATMENT,
            scopes=granted_scopes,
            patient=subscriber.patient,
            application=bytes.fromhex(client.application) if client.application else None,
            automated=True,
            is_service=client.is_service,
        )

    def _grants(self, subscriber: Subscriber) -> list[Grant]:
        return [
            grant
            for grant in self._store.grants_of(subscriber.practitioner)
            if (grant.client, grant.patient) == (subscriber.client, subscriber.patient)
        ]

    def _access(self, subscriber: Subscriber) -> tuple[Client, scopes.ScopeSet] | None:
        """Return the subscriber's client and scopes, or None if no current registration or login includes those
        scopes.
        """
        client = self._clients.find(subscriber.client)
        if client is None:
            return None
        if client.is_service:
            current_scopes = [client.scope] if client.answers == subscriber.practitioner.hex() else []
        else:
            current_scopes = [grant.scope for grant in self._grants(subscriber)]
        narrowed_sets = (scopes.read(scope).narrowed_to(subscriber.scope) for scope in current_scopes)
        return next(((client, scope_set) for scope_set in narrowed_sets if scope_set is not None), None)
