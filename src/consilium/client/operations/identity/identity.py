"""Add and revoke an identity's keys, and suspend and reinstate staff.

See `records.enrol` for enrolment. Adding a key leaves the identity's id and its other keys unchanged.
"""

from __future__ import annotations

from consilium.client.rpc import Committed
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.people import identity


async def add_key(session: Session, newcomer: Wallet) -> Committed:
    """Authorise another wallet's key to sign for the session's identity. That wallet signs its acceptance.

    Args:
        newcomer: The wallet whose signing key is added.

    Returns:
        The committed transaction.

    Raises:
        Refused: `identity.session_key`, `identity.too_many_keys`, `identity.bad_proof`, `identity.key_taken`, and as
            `Session.submit`.
    """
    digest = identity.addition_digest(
        chain_id=session.chain_id, identity=session.identity, key=newcomer.signing.public
    )
    body = identity.AddKey(newcomer.signing.public, newcomer.signing.sign(digest))
    return await session.act("identity.add_key", body)


async def revoke_key(session: Session, key: bytes) -> Committed:
    """Permanently revoke one of the session's identity's keys. The last key cannot be revoked.

    Args:
        key: The public signing key.

    Returns:
        The committed transaction.

    Raises:
        Refused: `identity.session_key`, `identity.not_own_key`, `identity.last_key`, and as `Session.submit`.
    """
    return await session.act("identity.revoke_key", identity.RevokeKey(key))


async def suspend(session: Session, who: bytes) -> Committed:
    """Suspend a practitioner or application that the session's institution enrolled.

    Args:
        who: The id of the practitioner or application.

    Returns:
        The committed transaction.

    Raises:
        Refused: `identity.unknown`, `identity.not_the_sponsor`, `identity.status_unchanged`, and as
            `Session.submit`.
    """
    return await session.act("identity.suspend", identity.Suspend(who))


async def reinstate(session: Session, who: bytes) -> Committed:
    """Reinstate a suspended practitioner or application.

    Args:
        who: The id of the practitioner or application.

    Returns:
        The committed transaction.

    Raises:
        Refused: `identity.unknown`, `identity.not_the_sponsor`, `identity.status_unchanged`, and as
            `Session.submit`.
    """
    return await session.act("identity.reinstate", identity.Reinstate(who))
