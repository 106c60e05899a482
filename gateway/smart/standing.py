"""Who subscribed, after the token that they came with has ended.

A person is there as long as a login of theirs through the same application stands; a service as long as it is
registered for the practitioner in whose name it reads. Both ask in a session of their own, as they do with a token.
"""

from __future__ import annotations

from typing import Final

from consilium.gateway.core.requester import TREATMENT, Asker
from consilium.gateway.core.subscribers import Subscriber
from consilium.gateway.smart import scopes
from consilium.gateway.smart.clients import Clients
from consilium.gateway.smart.shifts import Shifts
from consilium.gateway.smart.store import Store
from consilium.ledger.errors import Refused

GONE: Final = ("identity.", "session")
"""So begin the codes with which the ledger lets somebody in no more."""


class Standing:
    """Implements `subscribers.Subscribers`."""

    def __init__(self, clients: Clients, store: Store, shifts: Shifts) -> None:
        self._clients = clients
        self._store = store
        self._shifts = shifts

    def client_of(self, token: str) -> str:
        """See `Subscribers`. Raises Refused `gateway.unauthorised`."""
        known = self._store.token(token)
        if known is None:
            raise Refused("gateway.unauthorised", "the token is unknown, or has ended")
        return known.grant.client

    def stands(self, who: Subscriber) -> bool:
        """See `Subscribers`."""
        return self._scope(who) is not None

    async def again(self, who: Subscriber) -> Asker | None:
        """See `Subscribers`."""
        scope, client = self._scope(who), self._clients.find(who.client)
        if scope is None or client is None:
            return None
        try:
            session = await self._shifts.session(who.practitioner)
        except Refused as refusal:
            if not refusal.code.startswith(GONE):
                raise
            return None
        granted = scopes.read(scope)
        return Asker(
            session=session,
            purpose=granted.purpose or TREATMENT,
            scopes=granted,
            patient=who.patient,
            application=bytes.fromhex(client.application) if client.application else None,
            automated=True,
        )

    def _scope(self, who: Subscriber) -> str | None:
        """What they may do, in SMART's words; None where they may do nothing any more."""
        client = self._clients.find(who.client)
        if client is None:
            return None
        if client.is_service:
            return client.scope if client.answers == who.practitioner.hex() else None
        return next(
            (
                one.scope
                for one in self._store.grants_of(who.practitioner)
                if (one.client, one.patient) == (who.client, who.patient)
            ),
            None,
        )
