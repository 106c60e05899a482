"""Session keys: temporary keys that an institution authorises for a practitioner at login.

Clinicians do not carry wallets on the ward, so the employer registers a fresh key at each login. The key is valid
for at most twelve hours and cannot change other keys. It ends at logout, with the employment, or on expiry.
"""

from __future__ import annotations

from typing import Annotated, Final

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
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, Tag, verify
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext

SESSION_MS_MAX: Final = 12 * 60 * 60 * 1000
SESSIONS_PER_PRACTITIONER_MAX: Final = 8

_TAG: Final = Tag("consilium/session-key/1")


class BeginSession(codec.Wire, frozen=True):
    """`session.begin`: the employer registers a practitioner's session key.

    `not_after` is at most SESSION_MS_MAX ahead, and `proof` is the new key's signature over `session_digest`.
    """

    practitioner: fields.Who
    key: fields.SigningKey
    not_after: fields.Instant
    proof: fields.Proof


class EndSession(codec.Wire, frozen=True):
    """`session.end`: the employer or the practitioner revokes a session key."""

    practitioner: fields.Who
    key: fields.SigningKey


class SessionChanged(codec.Wire, frozen=True):
    """The data of `session.begun` and `session.ended`."""

    key: fields.SigningKey
    not_after: fields.Instant


class Sessions(codec.Wire, frozen=True):
    """A practitioner's possibly valid session keys, oldest first."""

    keys: Annotated[
        list[codec.Bytes32], msgspec.Meta(max_length=SESSIONS_PER_PRACTITIONER_MAX), fields.SIGNING
    ]


SESSIONS: Final = Slot(keys.SESSIONS, (ID_BYTES,), Sessions, 512)
BEGUN: Final = EventKind("session.begun", SessionChanged)
ENDED: Final = EventKind("session.ended", SessionChanged)


def session_digest(
    *, chain_id: bytes, institution: bytes, practitioner: bytes, key: bytes, not_after: int
) -> Digest:
    """Return the digest that a session key signs to bind itself to a practitioner, an employer and an expiry time."""
    return _TAG.digest(codec.encode((chain_id, institution, practitioner, key, not_after)))


def _begin(body: BeginSession, context: OperationContext) -> None:
    state = context.state
    practitioner_identity = identity.require(state, body.practitioner)
    if practitioner_identity.kind != identity.PRACTITIONER or practitioner_identity.sponsor != context.sender:
        raise Refused("identity.not_the_sponsor", body.practitioner.hex())
    if not context.time_ms < body.not_after <= context.time_ms + SESSION_MS_MAX:
        raise Refused("session.bad_period", f"a session must end within the next {SESSION_MS_MAX} ms")
    digest = session_digest(
        chain_id=context.chain_id,
        institution=context.sender,
        practitioner=body.practitioner,
        key=body.key,
        not_after=body.not_after,
    )
    if not verify(body.key, digest, body.proof):
        raise Refused("identity.bad_proof")
    if identity.KEYS.get(state, body.key) is not None:
        raise Refused("identity.key_taken", body.key.hex())
    active_keys = _active_keys(body.practitioner, context)
    if len(active_keys) >= SESSIONS_PER_PRACTITIONER_MAX:
        raise Refused(
            "session.too_many", f"the limit is {SESSIONS_PER_PRACTITIONER_MAX} session keys per practitioner"
        )
    key_entry = identity.KeyEntry(body.practitioner, context.time_ms, None, body.not_after)
    identity.KEYS.put(state, key_entry, body.key)
    SESSIONS.put(state, Sessions([*active_keys, body.key]), body.practitioner)
    BEGUN.emit(context, [body.practitioner, context.sender], SessionChanged(body.key, body.not_after))


def _end(body: EndSession, context: OperationContext) -> None:
    state = context.state
    practitioner_identity = identity.IDENTITIES.get(state, body.practitioner)
    if practitioner_identity is None or context.sender not in (
        body.practitioner,
        practitioner_identity.sponsor,
    ):
        raise Refused("identity.not_the_sponsor", body.practitioner.hex())
    active_keys = _active_keys(body.practitioner, context)
    key_entry = identity.KEYS.get(state, body.key)
    if body.key not in active_keys or key_entry is None or key_entry.not_after is None:
        raise Refused("session.unknown", body.key.hex())
    revoked_entry = msgspec.structs.replace(key_entry, revoked_ms=context.time_ms)
    identity.KEYS.put(state, revoked_entry, body.key)
    SESSIONS.put(state, Sessions([key for key in active_keys if key != body.key]), body.practitioner)
    ENDED.emit(context, [body.practitioner, context.sender], SessionChanged(body.key, key_entry.not_after))


def _active_keys(practitioner: bytes, context: OperationContext) -> list[bytes]:
    session_index = SESSIONS.get(context.state, practitioner)
    key_entries = (
        [(key, identity.KEYS.get(context.state, key)) for key in session_index.keys]
        if session_index is not None
        else []
    )
    return [
        key
        for key, key_entry in key_entries
        if key_entry is not None and key_entry.not_after is not None and context.time_ms < key_entry.not_after
    ]


CONTRACT: Final = Contract(
    name="session",
    operations=(
        OperationSpec("session.begin", BeginSession, _begin, quota=Quota.CARE),
        OperationSpec("session.end", EndSession, _end, rank=Rank.TAKES_RIGHTS, quota=Quota.NEVER_REFUSED),
    ),
    slots=(SESSIONS,),
    events=(BEGUN, ENDED),
)
