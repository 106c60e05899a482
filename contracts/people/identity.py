"""Identity: institutions, patients, practitioners and applications, and the keys that speak for them.

An identity's id follows from its first signing key and outlives it. Institutions are founded by the genesis document,
or admitted by vote. They enrol everybody else, and are then the *sponsor*: a patient's manager, a practitioner's
employer. Whoever is enrolled proves that the key is theirs, so nobody registers somebody else's. A key belongs to one
identity for ever: a revoked key never speaks again, for anybody.

What an institution may do are its roles: an `author` anchors records, a `custodian` keeps envelopes and shares of
compartment keys, a `manager` enrols patients, an `issuer` issues credentials, and an `authority` issues legal mandates
and holds.

Nothing here names a person: ids and keys are random-looking bytes, and who stands behind them is known off the chain.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    KEY_BYTES,
    Contract,
    EventKind,
    OperationSpec,
    Quota,
    Rank,
    Slot,
)
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, Tag, is_group_point, verify
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader
from consilium.ledger.transaction import identity_of

KEYS_PER_IDENTITY_MAX: Final = 16
ROLES_MAX: Final = 8

INSTITUTION: Final = "institution"
PATIENT: Final = "patient"
PRACTITIONER: Final = "practitioner"
APPLICATION: Final = "application"
GUEST: Final = "guest"
AUTHOR: Final = "author"
AUTHORITY: Final = "authority"
CUSTODIAN: Final = "custodian"
ISSUER: Final = "issuer"
MANAGER: Final = "manager"

EnrolledKind = Literal["application", "patient", "practitioner"]
Kind = Literal["application", "guest", "institution", "patient", "practitioner"]
"""A guest is whom a patient invited (`people.guests`)."""
Role = Literal["author", "authority", "custodian", "issuer", "manager"]
"""What an institution may do beside asking: anchor records, issue legal mandates, keep records and compartment keys,
issue credentials, enrol patients."""
Roles = Annotated[list[Role], msgspec.Meta(max_length=ROLES_MAX)]
Status = Literal["active", "suspended"]

_ENROLMENT_TAG: Final = Tag("consilium/enrolment/1")
_ADDITION_TAG: Final = Tag("consilium/key-addition/1")


# --- bodies, results and event data ---------------------------------------------------------------------------------


class FoundInstitution(codec.Wire, frozen=True):
    """`identity.found`: in the genesis document, an institution. Parcels and releases are sealed to `encryption_key`
    (X25519); the institution's own wrap of each record is made to `author_point`, of the prime-order group of Ed25519.
    """

    key: fields.SigningKey
    encryption_key: fields.EncryptionKey
    author_point: fields.EncryptionKey
    roles: Annotated[Roles, fields.ROLES]


class Enrol(codec.Wire, frozen=True):
    """`identity.enrol`: by an institution; a patient, by one with the role `manager`. `proof` is the new key's
    signature over `enrolment_digest`."""

    kind: Annotated[EnrolledKind, fields.KIND]
    key: fields.SigningKey
    encryption_key: fields.EncryptionKey
    proof: fields.Proof


class AddKey(codec.Wire, frozen=True):
    """`identity.add_key`: by anybody, for themselves. `proof` is the new key's signature over `addition_digest`. An
    identity has at most KEYS_PER_IDENTITY_MAX current keys."""

    key: fields.SigningKey
    proof: fields.Proof


class RevokeKey(codec.Wire, frozen=True):
    """`identity.revoke_key`: by anybody, one of their own current keys, and not the last."""

    key: fields.SigningKey


class Suspend(codec.Wire, frozen=True):
    """`identity.suspend`: by the institution that enrolled this practitioner or application. A manager cannot suspend a
    patient."""

    identity: fields.Who


class Reinstate(codec.Wire, frozen=True):
    """`identity.reinstate`: by the institution that suspended this practitioner or application."""

    identity: fields.Who


class Enrolled(codec.Wire, frozen=True):
    """Who is new: result of `identity.found` and `identity.enrol`, and the data of their event."""

    identity: Annotated[codec.Bytes16, fields.Why("a hash of the first key")]
    kind: Annotated[Kind, fields.KIND]
    sponsor: Annotated[codec.Bytes16 | None, fields.SPONSOR]


class KeyChanged(codec.Wire, frozen=True):
    """Which key was added or revoked."""

    key: fields.SigningKey


class StatusChanged(codec.Wire, frozen=True):
    """What an identity's status became."""

    status: Annotated[Status, fields.STATUS]


# --- state ----------------------------------------------------------------------------------------------------------


class Identity(codec.Wire, frozen=True):
    """`keys` are the current signing keys, oldest first; `sponsor` and `author_point` are None where there is none."""

    kind: Annotated[Kind, fields.KIND]
    status: Annotated[Status, fields.STATUS]
    sponsor: Annotated[codec.Bytes16 | None, fields.SPONSOR]
    keys: Annotated[
        list[codec.Bytes32], msgspec.Meta(min_length=1, max_length=KEYS_PER_IDENTITY_MAX), fields.SIGNING
    ]
    encryption_key: fields.EncryptionKey
    author_point: fields.EncryptionKey | None
    roles: Annotated[Roles, fields.ROLES]
    since_ms: fields.Time


class KeyEntry(codec.Wire, frozen=True):
    """Whose key, and from when to when it speaks (block time, half-open); only those of sessions and guests have a
    `not_after`."""

    identity: Annotated[codec.Bytes16, fields.Why("whose key it is")]
    added_ms: fields.Time
    revoked_ms: fields.Time | None
    not_after: Annotated[codec.Uint | None, fields.Why("a session key ends by itself")] = None


IDENTITIES: Final = Slot(keys.IDENTITY, (ID_BYTES,), Identity, 2_048)
KEYS: Final = Slot(keys.KEY, (KEY_BYTES,), KeyEntry, 64)

ENROLLED: Final = EventKind("identity.enrolled", Enrolled)
KEY_ADDED: Final = EventKind("identity.key_added", KeyChanged)
KEY_REVOKED: Final = EventKind("identity.key_revoked", KeyChanged)
STATUS_CHANGED: Final = EventKind("identity.status_changed", StatusChanged)


# --- what is signed off the chain -----------------------------------------------------------------------------------


def enrolment_digest(
    *, chain_id: bytes, sponsor: bytes, kind: str, key: bytes, encryption_key: bytes
) -> Digest:
    """What the key of a new identity signs (32 bytes): on this network, by this sponsor, with this encryption key."""
    return _ENROLMENT_TAG.digest(codec.encode((chain_id, sponsor, kind, key, encryption_key)))


def addition_digest(*, chain_id: bytes, identity: bytes, key: bytes) -> Digest:
    """What a further key of an identity signs (32 bytes)."""
    return _ADDITION_TAG.digest(codec.encode((chain_id, identity, key)))


# --- questions other contracts ask ----------------------------------------------------------------------------------


def standing(state: StateReader, identity: bytes) -> str | None:
    """None where the identity stands, else the code that says why not: unknown, or it or its employer suspended.

    A practitioner, application or guest stands only while its sponsor does; a patient does not depend on its manager.
    """
    return _standing_of(state, IDENTITIES.get(state, identity))


def _standing_of(state: StateReader, known: Identity | None) -> str | None:
    if known is None:
        return "identity.unknown"
    if known.status != "active":
        return "identity.suspended"
    if known.kind in (PRACTITIONER, APPLICATION, GUEST) and known.sponsor is not None:
        return standing(state, known.sponsor)
    return None


def has_role(state: StateReader, identity: bytes, role: Role) -> bool:
    """Whether the identity stands, and has the role now."""
    known = IDENTITIES.get(state, identity)
    return known is not None and _standing_of(state, known) is None and role in known.roles


def key_standing(state: StateReader, identity: bytes, key: bytes, time_ms: int) -> str | None:
    """None where `key` may speak for the identity at that block time, else the code that says why not."""
    problem = standing(state, identity)
    if problem is not None:
        return problem
    entry = KEYS.get(state, key)
    if entry is None or entry.identity != identity or entry.revoked_ms is not None:
        return "identity.key_not_authorised"
    if entry.not_after is not None and time_ms >= entry.not_after:
        return "identity.session_over"
    return None


def require(state: StateReader, identity: bytes) -> Identity:
    """The identity, which stands. Raises Refused `identity.unknown`, `identity.suspended`."""
    known = IDENTITIES.get(state, identity)
    problem = _standing_of(state, known)
    if problem is not None or known is None:
        raise Refused(problem or "identity.unknown", identity.hex())
    return known


def require_role(state: StateReader, identity: bytes, role: str) -> Identity:
    """The institution, which stands and has the role. Raises Refused `identity.*`."""
    known = require(state, identity)
    if known.kind != INSTITUTION or role not in known.roles:
        raise Refused("identity.role_missing", f"{identity.hex()} is no institution with the role {role}")
    return known


def require_institution(state: StateReader, identity: bytes, status: Status) -> Identity:
    """The institution, whose status is to change from this one. Raises Refused `identity.*`."""
    known = IDENTITIES.get(state, identity)
    if known is None:
        raise Refused("identity.unknown", identity.hex())
    if known.kind != INSTITUTION:
        raise Refused("identity.not_an_institution", identity.hex())
    if known.status != status:
        raise Refused("identity.status_unchanged", identity.hex())
    return known


def authorise(context: OperationContext) -> None:
    """Whether the transaction's key may speak for its sender. Raises Refused `identity.*`."""
    problem = context.state.recall(key_standing, context.sender, context.key, context.time_ms)
    if problem is not None:
        raise Refused(problem, context.sender.hex())


def require_lasting_key(context: OperationContext) -> Identity:
    """The sender, who signed with a key of its own. Raises Refused `identity.session_key`, and as `require`.

    A session key speaks for a shift, a guest's until a day: they change nothing about who may speak, or read, later.
    """
    sender = require(context.state, context.sender)
    if context.key not in sender.keys or sender.kind == GUEST:
        raise Refused("identity.session_key", context.sender.hex())
    return sender


# --- handlers -------------------------------------------------------------------------------------------------------


def check_new_institution(body: FoundInstitution, context: OperationContext) -> None:
    """Whether such an institution could be registered now. Raises Refused `identity.*`."""
    if list(body.roles) != sorted({*body.roles}):
        raise Refused("identity.bad_roles")
    if not is_group_point(body.author_point):
        raise Refused("identity.bad_point")
    _require_free(body.key, context)


def register_institution(body: FoundInstitution, context: OperationContext) -> Enrolled:
    """An institution of genesis, or one that governance admits. Raises Refused `identity.*`."""
    check_new_institution(body, context)
    institution = Identity(
        kind="institution",
        status="active",
        sponsor=None,
        keys=[body.key],
        encryption_key=body.encryption_key,
        author_point=body.author_point,
        roles=body.roles,
        since_ms=context.time_ms,
    )
    return _register(institution, context)


def _enrol(body: Enrol, context: OperationContext) -> Enrolled:
    if body.kind == PATIENT:
        require_role(context.state, context.sender, MANAGER)
    elif require(context.state, context.sender).kind != INSTITUTION:
        raise Refused("identity.not_an_institution", context.sender.hex())
    digest = enrolment_digest(
        chain_id=context.chain_id,
        sponsor=context.sender,
        kind=body.kind,
        key=body.key,
        encryption_key=body.encryption_key,
    )
    if not verify(body.key, digest, body.proof):
        raise Refused("identity.bad_proof")
    return register_sponsored(body.kind, body.key, body.encryption_key, context)


def register_sponsored(
    kind: Kind, key: bytes, encryption_key: bytes, context: OperationContext, not_after: int | None = None
) -> Enrolled:
    """Write an identity for whom the sender answers, whose key speaks before `not_after`: who may do so is for the
    caller to ask. Raises Refused `identity.key_taken`."""
    enrolled = Identity(
        kind=kind,
        status="active",
        sponsor=context.sender,
        keys=[key],
        encryption_key=encryption_key,
        author_point=None,
        roles=[],
        since_ms=context.time_ms,
    )
    return _register(enrolled, context, not_after)


def _require_free(key: bytes, context: OperationContext) -> None:
    taken = IDENTITIES.get(context.state, identity_of(key)) is not None
    if taken or KEYS.get(context.state, key) is not None:
        raise Refused("identity.key_taken", key.hex())


def _register(new: Identity, context: OperationContext, not_after: int | None = None) -> Enrolled:
    key = new.keys[0]
    identity = identity_of(key)
    _require_free(key, context)
    IDENTITIES.put(context.state, new, identity)
    KEYS.put(context.state, KeyEntry(identity, context.time_ms, None, not_after), key)
    enrolled = Enrolled(identity, new.kind, new.sponsor)
    ENROLLED.emit(context, [identity] if new.sponsor is None else [identity, new.sponsor], enrolled)
    return enrolled


def end_keys(identity: bytes, context: OperationContext) -> None:
    """No key speaks for an existing identity from now on: who may say so is for the caller to ask."""
    known = IDENTITIES.get(context.state, identity)
    for key in [] if known is None else known.keys:
        entry = KEYS.get(context.state, key)
        if entry is not None:
            KEYS.put(context.state, msgspec.structs.replace(entry, revoked_ms=context.time_ms), key)


def _add_key(body: AddKey, context: OperationContext) -> None:
    sender = require_lasting_key(context)
    if len(sender.keys) >= KEYS_PER_IDENTITY_MAX:
        raise Refused("identity.too_many_keys", f"the limit is {KEYS_PER_IDENTITY_MAX}")
    digest = addition_digest(chain_id=context.chain_id, identity=context.sender, key=body.key)
    if not verify(body.key, digest, body.proof):
        raise Refused("identity.bad_proof")
    if KEYS.get(context.state, body.key) is not None:
        raise Refused("identity.key_taken", body.key.hex())
    KEYS.put(context.state, KeyEntry(context.sender, context.time_ms, None), body.key)
    changed = msgspec.structs.replace(sender, keys=[*sender.keys, body.key])
    IDENTITIES.put(context.state, changed, context.sender)
    KEY_ADDED.emit(context, [context.sender], KeyChanged(body.key))


def _revoke_key(body: RevokeKey, context: OperationContext) -> None:
    sender = require_lasting_key(context)
    entry = KEYS.get(context.state, body.key)
    if entry is None or body.key not in sender.keys:
        raise Refused("identity.not_own_key", body.key.hex())
    if len(sender.keys) == 1:
        raise Refused("identity.last_key")
    KEYS.put(context.state, msgspec.structs.replace(entry, revoked_ms=context.time_ms), body.key)
    changed = msgspec.structs.replace(sender, keys=[key for key in sender.keys if key != body.key])
    IDENTITIES.put(context.state, changed, context.sender)
    KEY_REVOKED.emit(context, [context.sender], KeyChanged(body.key))


def _suspend(body: Suspend, context: OperationContext) -> None:
    _change_status(body.identity, "suspended", context)


def _reinstate(body: Reinstate, context: OperationContext) -> None:
    _change_status(body.identity, "active", context)


def _change_status(identity: bytes, status: Status, context: OperationContext) -> None:
    require(context.state, context.sender)
    known = IDENTITIES.get(context.state, identity)
    if known is None:
        raise Refused("identity.unknown", identity.hex())
    # A patient's manager must not be able to silence the patient.
    if known.kind not in (PRACTITIONER, APPLICATION) or known.sponsor != context.sender:
        raise Refused("identity.not_the_sponsor", identity.hex())
    if known.status == status:
        raise Refused("identity.status_unchanged", identity.hex())
    change_status(identity, status, [identity, context.sender], context)


def change_status(
    identity: bytes, status: Status, subjects: Sequence[bytes], context: OperationContext
) -> None:
    """Write an existing identity's new status, and tell the subjects: who may do so is for the caller to ask."""
    known = IDENTITIES.get(context.state, identity)
    if known is None:
        raise Refused("identity.unknown", identity.hex())
    IDENTITIES.put(context.state, msgspec.structs.replace(known, status=status), identity)
    STATUS_CHANGED.emit(context, subjects, StatusChanged(status))


CONTRACT: Final = Contract(
    name="identity",
    operations=(
        OperationSpec("identity.found", FoundInstitution, register_institution, Enrolled, founding=True),
        OperationSpec("identity.enrol", Enrol, _enrol, Enrolled),
        OperationSpec("identity.add_key", AddKey, _add_key),
        OperationSpec(
            "identity.revoke_key", RevokeKey, _revoke_key, rank=Rank.TAKES_RIGHTS, quota=Quota.NEVER_REFUSED
        ),
        OperationSpec(
            "identity.suspend", Suspend, _suspend, rank=Rank.TAKES_RIGHTS, quota=Quota.NEVER_REFUSED
        ),
        OperationSpec("identity.reinstate", Reinstate, _reinstate, quota=Quota.NEVER_REFUSED),
    ),
    slots=(IDENTITIES, KEYS),
    events=(ENROLLED, KEY_ADDED, KEY_REVOKED, STATUS_CHANGED),
)
