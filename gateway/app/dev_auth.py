"""One practitioner behind one token, to try the endpoint before the hospital's login is set up.

The token is as good as the practitioner: it is for this machine alone, and ends with the session, after twelve hours at
the latest.
"""

from __future__ import annotations

import hmac
import secrets
from typing import Final

from consilium.client.operations.identity import sessions
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.people.sessions import SESSION_MS_MAX
from consilium.gateway.core.requester import Asker
from consilium.gateway.core.subscribers import Subscriber
from consilium.ledger.errors import Refused

TOKEN_BYTES: Final = 32
SPARE_MS: Final = 60_000
"""Left of the longest session, for clocks that differ."""


class OneAsker:
    """Implements `web.asking.Askers`, and `subscribers.Subscribers`."""

    def __init__(self, asker: Asker, token: str) -> None:
        self._asker = asker
        self.token = token

    async def asker(self, token: str) -> Asker:
        """See `Askers`."""
        if not hmac.compare_digest(token.encode(), self.token.encode()):
            raise Refused("gateway.unauthorised", "nobody has this token")
        return self._asker

    def client_of(self, token: str) -> str:
        """See `Subscribers`: there is no application."""
        return ""

    def stands(self, who: Subscriber) -> bool:
        """See `Subscribers`."""
        return who.practitioner == self._asker.session.identity and not who.client

    async def again(self, who: Subscriber) -> Asker | None:
        """See `Subscribers`."""
        return self._asker if self.stands(who) else None


async def begin(institution: Session, practitioner: bytes) -> OneAsker:
    """Log an employee in, as the institution, and make a token for them."""
    shift = Wallet.create("gateway", "practitioner")
    until_ms = await institution.tip_ms() + SESSION_MS_MAX - SPARE_MS
    await sessions.begin(institution, practitioner, shift, until_ms)
    session = Session(
        institution.rpc,
        institution.genesis,
        shift,
        clock_ms=lambda: institution.clock_ms,
        sender=practitioner,
    )
    return OneAsker(Asker(session), secrets.token_urlsafe(TOKEN_BYTES))
