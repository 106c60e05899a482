"""Session keys: an institution logs a practitioner in by authorising a temporary key to sign for them."""

from __future__ import annotations

from consilium.client.rpc import Committed
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.people import sessions


async def begin(session: Session, practitioner: bytes, shift: Wallet, not_after_ms: int) -> Committed:
    """Authorise the `shift` wallet to sign for an employee until `not_after_ms`, at most twelve hours ahead.

    `session` is the employer's. The practitioner then uses `Session(rpc, genesis, shift, sender=practitioner)`.
    """
    digest = sessions.session_digest(
        chain_id=session.chain_id,
        institution=session.identity,
        practitioner=practitioner,
        key=shift.signing.public,
        not_after=not_after_ms,
    )
    return await admit(session, practitioner, shift.signing.public, not_after_ms, shift.signing.sign(digest))


async def admit(
    session: Session, practitioner: bytes, key: bytes, not_after_ms: int, proof: bytes
) -> Committed:
    """Authorise a session key that is held elsewhere, such as in the practitioner's browser.

    `proof` is that key's signature over `contracts.people.sessions.session_digest`.
    """
    body = sessions.BeginSession(practitioner, key, not_after_ms, proof)
    return await session.act("session.begin", body, certified=True)


async def end(session: Session, practitioner: bytes, key: bytes) -> Committed:
    """Revoke a session key before it expires, as the employer or the practitioner."""
    return await session.act("session.end", sessions.EndSession(practitioner, key))
