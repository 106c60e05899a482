"""Tell a new enrolment from a repeated one, for `keys enrol` and `patients enrol`."""

from __future__ import annotations

from collections.abc import Mapping

from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.people.identity import IDENTITIES
from consilium.ledger.transaction import identity_of


async def enrolment_phrase(session: Session, newcomer: Wallet | Mapping[str, str]) -> str:
    """Return the words that will report a successful enrolment. Call this before enrolling."""
    try:
        identity = (
            newcomer.identity if isinstance(newcomer, Wallet) else identity_of(bytes.fromhex(newcomer["key"]))
        )
    except KeyError, ValueError:
        return ""  # The enrolment refuses this request.
    return "was already enrolled" if await session.state(IDENTITIES, identity) else "is enrolled"
