"""Credentials: time-limited, revocable statements that an accredited institution makes about an identity.

A *licence* says that a practitioner may treat patients. A *part2* credential says that an institution or
practitioner is a program under 42 CFR Part 2, so its records concern substance use. An *auditor* may see a
patient's accounting of disclosures. Issuers are institutions with that role, and cannot issue to themselves or
their employees, because such a licence would be no safeguard.

A licence may name a *holder*: a permanent key that the issuer saw in the subject's possession (a card or phone) and
that signed for the licence. The employer can create session keys but never has this key, so operations that need
the person's own signature require it.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    Contract,
    EventKind,
    OperationSpec,
    Quota,
    Rank,
    Slot,
)
from consilium.contracts.people import identity
from consilium.contracts.people.attestation import institution_of
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, Tag, verify
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader

CredentialKind = Literal["auditor", "licence", "part2"]
AUDITOR: Final = "auditor"
LICENCE: Final = "licence"

_HOLDER: Final = Tag("consilium/credential-holder/1")


class IssueCredential(codec.Wire, frozen=True):
    """`credential.issue`: an institution with the role `issuer` issues a credential.

    `holder` is a permanent key of the subject and `proof` its signature over `holder_digest`; give both or neither.
    """

    credential: fields.Id
    subject: fields.Who
    kind: Annotated[CredentialKind, fields.CLOSED]
    not_after: fields.Instant
    holder: fields.SigningKey | None
    proof: fields.Proof | None


class RevokeCredential(codec.Wire, frozen=True):
    """`credential.revoke`: the issuer revokes a credential."""

    credential: fields.Id


class Credential(codec.Wire, frozen=True):
    """The permanent state entry of a credential.

    `revoked_ms` is None unless revoked, and `holder` is None if no key is bound.
    """

    issuer: fields.Who
    subject: fields.Who
    kind: Annotated[CredentialKind, fields.CLOSED]
    issued_ms: fields.Time
    not_after: fields.Instant
    revoked_ms: fields.Time | None
    holder: fields.SigningKey | None


CREDENTIALS: Final = Slot(keys.CREDENTIAL, (ID_BYTES,), Credential, 192)
ISSUED: Final = EventKind("credential.issued", IssueCredential)
REVOKED: Final = EventKind("credential.revoked", RevokeCredential)


def holder_digest(*, chain_id: bytes, issuer_id: bytes, credential_id: bytes, subject_id: bytes) -> Digest:
    """Return the digest that the subject's key signs, in the issuer's presence, to bind itself to a credential."""
    return _HOLDER.digest(codec.encode((chain_id, issuer_id, credential_id, subject_id)))


def problem_of(state: StateReader, credential: bytes, subject: bytes, kind: str, time_ms: int) -> str | None:
    """Return None if the credential is valid for this subject and kind at `time_ms`, otherwise the error code.

    The issuer must still be active and accredited, and must not be the subject's current employer.
    """
    stored_credential = CREDENTIALS.get(state, credential)
    if stored_credential is None or stored_credential.subject != subject or stored_credential.kind != kind:
        return "credential.unknown"
    if stored_credential.revoked_ms is not None:
        return "credential.revoked"
    if time_ms >= stored_credential.not_after:
        return "credential.expired"
    if not identity.has_role(state, stored_credential.issuer, identity.ISSUER):
        return "credential.issuer_not_accredited"
    if institution_of(state, subject) == stored_credential.issuer:
        return "credential.own_employee"
    return None


def require_held(
    state: StateReader,
    credential: bytes,
    subject: bytes,
    key: bytes,
    employers: tuple[bytes | None, ...],
    time_ms: int,
) -> None:
    """Check that the subject has a valid licence bound to `key`, from an issuer not in `employers`.

    Raises Refused `credential.*`.
    """
    error_code = problem_of(state, credential, subject, LICENCE, time_ms)
    if error_code is not None:
        raise Refused(error_code, credential.hex())
    licence = CREDENTIALS.get(state, credential)
    if licence is None or licence.holder != key:
        raise Refused("credential.key_not_bound", key.hex())
    if licence.issuer in employers:
        raise Refused("credential.issuer_not_independent", licence.issuer.hex())


def issue(body: IssueCredential, context: OperationContext) -> None:
    """Execute `credential.issue`."""
    state = context.state
    identity.require_role(state, context.sender, identity.ISSUER)
    if CREDENTIALS.get(state, body.credential) is not None:
        raise Refused("credential.id_taken", body.credential.hex())
    subject = identity.require(state, body.subject)
    if subject.kind not in (identity.INSTITUTION, identity.PRACTITIONER):
        raise Refused("credential.bad_subject", body.subject.hex())
    if institution_of(state, body.subject) == context.sender:
        raise Refused("credential.own_employee", body.subject.hex())
    if body.not_after <= context.time_ms:
        raise Refused("credential.expired", body.credential.hex())
    _require_holder(body, subject, context)
    credential = Credential(
        context.sender, body.subject, body.kind, context.time_ms, body.not_after, None, body.holder
    )
    CREDENTIALS.put(state, credential, body.credential)
    ISSUED.emit(context, [body.subject, context.sender], body)


def _require_holder(body: IssueCredential, subject: identity.Identity, context: OperationContext) -> None:
    if body.holder is None and body.proof is None:
        return
    digest = holder_digest(
        chain_id=context.chain_id,
        issuer_id=context.sender,
        credential_id=body.credential,
        subject_id=body.subject,
    )
    # The employer controls session keys, so only a permanent key proves the person's own consent.
    if body.holder is None or body.proof is None or body.holder not in subject.keys:
        raise Refused("credential.bad_holder", body.subject.hex())
    if not verify(body.holder, digest, body.proof):
        raise Refused("credential.bad_holder", body.holder.hex())


def revoke(body: RevokeCredential, context: OperationContext) -> None:
    """Execute `credential.revoke`."""
    credential = CREDENTIALS.get(context.state, body.credential)
    if credential is None:
        raise Refused("credential.unknown", body.credential.hex())
    if credential.issuer != context.sender:
        raise Refused("credential.not_the_issuer", body.credential.hex())
    if credential.revoked_ms is not None:
        raise Refused("credential.revoked", body.credential.hex())
    revoked_credential = msgspec.structs.replace(credential, revoked_ms=context.time_ms)
    CREDENTIALS.put(context.state, revoked_credential, body.credential)
    REVOKED.emit(context, [credential.subject, context.sender], body)


CONTRACT: Final = Contract(
    name="credential",
    operations=(
        OperationSpec("credential.issue", IssueCredential, issue),
        OperationSpec(
            "credential.revoke", RevokeCredential, revoke, rank=Rank.TAKES_RIGHTS, quota=Quota.NEVER_REFUSED
        ),
    ),
    slots=(CREDENTIALS,),
    events=(ISSUED, REVOKED),
)
