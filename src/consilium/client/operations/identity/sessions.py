"""Session keys: an institution logs a practitioner in by authorising a temporary key to sign for them."""

from __future__ import annotations

from consilium.client.rpc import Committed
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.people import sessions


async def begin(session: Session, practitioner: bytes, shift: Wallet, not_after_ms: int) -> Committed:
    """Authorise the `shift` wallet to sign for an employee until `not_after_ms`, at most twelve hours ahead.

    `session` is the employer's. The practitioner then uses `Session(rpc, genesis, shift, sender=practitioner)`.

    Args:
        practitioner: The practitioner's id.
        shift: The wallet with the session key.
        not_after_ms: The expiry time, in milliseconds since 1970.

    Returns:
        The committed transaction.

    Raises:
        Refused: as `admit`.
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

    Args:
        practitioner: The practitioner's id.
        key: The public session key.
        not_after_ms: The expiry time, in milliseconds since 1970, at most twelve hours ahead.
        proof: The key's signature over `contracts.people.sessions.session_digest`.

    Returns:
        The committed transaction.

    Raises:
        Refused: `identity.not_the_sponsor`, `session.bad_period`, `identity.bad_proof`, `identity.key_taken`,
            `session.too_many`, and as `Session.submit`.
    """
    body = sessions.BeginSession(practitioner, key, not_after_ms, proof)
    return await session.act("session.begin", body, certified=True)


async def end(session: Session, practitioner: bytes, key: bytes) -> Committed:
    """Revoke a session key before it expires, as the employer or the practitioner.

    Args:
        practitioner: The practitioner's id.
        key: The public session key.

    Returns:
        The committed transaction.

    Raises:
        Refused: `identity.not_the_sponsor`, `session.unknown`, and as `Session.submit`.
    """
    return await session.act("session.end", sessions.EndSession(practitioner, key))
