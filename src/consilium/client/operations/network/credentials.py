"""Issue, revoke and look up credentials, such as clinical licences.

A licence for break-glass access is bound to a key whose holder the issuer has identified, in person or otherwise.
That key signs for the credential with `prove_holder`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from consilium.client.certified_state import CertifiedState
from consilium.client.operations.network.history import events_of
from consilium.client.rpc import Committed
from consilium.client.session import Session, new_id
from consilium.client.wallet import Wallet
from consilium.contracts.people import credentials, identity, licences
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX
from consilium.ledger.state import StateReader


class Holder(NamedTuple):
    """The key to which a credential is bound, with its signature over the credential, issuer and subject."""

    key: bytes
    proof: bytes


def prove_holder(
    chain_id: bytes, issuer: bytes, credential: bytes, holder: Wallet, subject: bytes | None = None
) -> Holder:
    """Prove possession of a key for a credential about to be issued.

    Args:
        chain_id: The network's 32-byte id.
        issuer: The issuing institution's id.
        credential: The id that the credential will have.
        holder: The wallet with the key.
        subject: The identity that receives the credential. The default is the wallet's own.

    Returns:
        The public key and proof, for `issue`.
    """
    digest = credentials.holder_digest(
        chain_id=chain_id, issuer_id=issuer, credential_id=credential, subject_id=subject or holder.identity
    )
    return Holder(holder.signing.public, holder.signing.sign(digest))


async def issue(
    session: Session,
    subject: bytes,
    kind: credentials.CredentialKind,
    not_after_ms: int,
    *,
    holder: Holder | Wallet | None = None,
    identifier: bytes | None = None,
) -> tuple[bytes, Committed]:
    """Issue a credential.

    Args:
        session: The session of an institution with the *issuer* role.
        subject: The identity that receives the credential.
        kind: The kind of credential.
        not_after_ms: The expiry time.
        holder: The subject's wallet, or its `prove_holder` result for `identifier`.
        identifier: The credential's id. The default is a random one.

    Returns:
        The credential's id and the committed transaction.

    Raises:
        Refused: `identity.role_missing`, `credential.bad_holder`, `credential.id_taken`, `credential.bad_subject`,
            `credential.own_employee`, `credential.expired`, and as `Session.submit`.
    """
    credential_id = identifier or new_id()
    if isinstance(holder, Wallet):
        holder = prove_holder(session.chain_id, session.identity, credential_id, holder, subject)
    body = credentials.IssueCredential(
        credential=credential_id,
        subject=subject,
        kind=kind,
        not_after=not_after_ms,
        holder=None if holder is None else holder.key,
        proof=None if holder is None else holder.proof,
    )
    return credential_id, await session.act("credential.issue", body)


async def revoke(session: Session, credential: bytes) -> Committed:
    """Revoke a credential. It is invalid from that block on.

    Args:
        credential: The credential's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `credential.unknown`, `credential.not_the_issuer`, `credential.revoked`, and as `Session.submit`.
    """
    return await session.act("credential.revoke", credentials.RevokeCredential(credential))


async def credential_of(session: Session, credential: bytes) -> credentials.Credential | None:
    """Return a credential from certified state, or None if it is unknown.

    Args:
        credential: The credential's id.

    Returns:
        The state entry, even if the credential has expired or was revoked, or None.
    """
    return await session.state(credentials.CREDENTIALS, credential)


async def licence_of(session: Session, subject: bytes, key: bytes | None = None) -> bytes:
    """Return the id of the subject's valid licence with the latest expiry that is bound to `key` (or to any key).

    Args:
        subject: The holder's id.
        key: The public key that the licence must be bound to. None accepts any key.

    Returns:
        The licence's id.

    Raises:
        Refused: `credential.unknown` if there is none.
    """

    def is_bound(issuance: credentials.IssueCredential) -> bool:
        return issuance.holder is not None and key in (None, issuance.holder)

    licence_id = await _longest_valid(session, subject, credentials.LICENCE, is_bound)
    if licence_id is None:
        key_text = "a key" if key is None else "the key"
        raise Refused("credential.unknown", f"no valid licence is bound to {key_text} of {subject.hex()}")
    return licence_id


async def is_licensed(session: Session, subject: bytes) -> bool:
    """Return whether a practitioner is active and has a valid licence from an accredited, independent issuer.

    Args:
        subject: The practitioner's id.

    Returns:
        False also if the id is unknown.
    """
    time_ms, licence_index = await session.tip_ms(), await session.state(licences.LICENCES, subject)
    if licence_index is not None:
        licence_ids = [licence.credential for licence in licence_index.unrevoked]
    else:  # The index lacks licences from before protocol version 5.
        legacy_licence_id = await _longest_valid(session, subject, credentials.LICENCE, lambda _: True)
        licence_ids = [] if legacy_licence_id is None else [legacy_licence_id]

    def check(state: StateReader) -> bool:
        problems = (
            credentials.problem_of(state, licence_id, subject, credentials.LICENCE, time_ms)
            for licence_id in licence_ids
        )
        return identity.standing(state, subject) is None and None in problems

    return await CertifiedState(session.rpc).judge(check)


async def auditor_of(session: Session, subject: bytes) -> bytes | None:
    """Return the id of the subject's valid auditor credential with the latest expiry, or None.

    Args:
        subject: The holder's id.

    Returns:
        The credential's id, or None if the subject has no valid one.
    """
    return await _longest_valid(session, subject, credentials.AUDITOR, lambda issuance: True)


async def _longest_valid(
    session: Session,
    subject_id: bytes,
    credential_kind: credentials.CredentialKind,
    is_eligible: Callable[[credentials.IssueCredential], bool],
) -> bytes | None:
    time_ms = await session.tip_ms()
    expiry_by_id: dict[bytes, int] = {}
    async for event_entry in events_of(session.rpc, (credentials.ISSUED.name,), subject_id):
        issuance = codec.decode(event_entry.event.data, credentials.IssueCredential, EVENT_BYTES_MAX)
        if (issuance.subject, issuance.kind) != (subject_id, credential_kind) or not is_eligible(issuance):
            continue
        credential_state = await credential_of(session, issuance.credential)
        if (
            credential_state is not None
            and credential_state.revoked_ms is None
            and time_ms < credential_state.not_after
        ):
            expiry_by_id[issuance.credential] = credential_state.not_after
    return max(
        expiry_by_id, key=lambda credential_id: (expiry_by_id[credential_id], credential_id), default=None
    )
