"""Development authentication: one token for one practitioner, for use before SMART login is configured.

The token carries the practitioner's full authority. It is for local use only and expires with the session, within
twelve hours.
"""

from __future__ import annotations

import hmac
import secrets
from dataclasses import dataclass
from typing import Final

from consilium.client.operations.identity import sessions
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.people.sessions import SESSION_MS_MAX
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.core.subscribers import Subscriber
from consilium.ledger.errors import Refused

TOKEN_BYTES: Final = 32
SPARE_MS: Final = 60_000
"""A margin for clock skew, subtracted from the maximum session length."""


class DevAuthenticator:
    """Implements `Askers` and `Subscribers` for a single development token."""

    def __init__(self, requester: FhirRequester, token: str) -> None:
        self._requester = requester
        self.token = token

    async def asker(self, token: str) -> FhirRequester:
        """Return the requester if the token matches. Raises Refused `gateway.unauthorised`."""
        if not hmac.compare_digest(token.encode(), self.token.encode()):
            raise Refused("gateway.unauthorised", "the token is not valid")
        return self._requester

    async def client_of(self, token: str) -> str:
        """Return an empty client id, because the token has no application."""
        return ""

    async def is_authorised(self, subscriber: Subscriber) -> bool:
        """Return whether the subscriber is the token's practitioner."""
        return subscriber.practitioner == self._requester.session.identity and not subscriber.client

    async def reauthorise(self, subscriber: Subscriber) -> FhirRequester | None:
        """Return the requester if the subscriber is the token's practitioner."""
        return self._requester if await self.is_authorised(subscriber) else None


@dataclass(frozen=True, slots=True, repr=False)
class DevCredentials:
    """A development token, its practitioner, and the encoded wallet of their session."""

    token: str
    practitioner: bytes
    session_wallet: bytes

    def session(self, institution_session: Session) -> Session:
        """Return the practitioner's session with the institution's node."""
        return Session(
            institution_session.rpc,
            institution_session.genesis,
            Wallet.decoded(self.session_wallet),
            clock_ms=lambda: institution_session.clock_ms,
            sender=self.practitioner,
        )


async def start_session(institution_session: Session, practitioner: bytes) -> DevCredentials:
    """Start a session for one of the institution's practitioners, and create its token."""
    session_wallet = Wallet.create("gateway", "practitioner")
    until_ms = await institution_session.tip_ms() + SESSION_MS_MAX - SPARE_MS
    await sessions.begin(institution_session, practitioner, session_wallet, until_ms)
    return DevCredentials(secrets.token_urlsafe(TOKEN_BYTES), practitioner, session_wallet.encoded())
