"""The replacement of an identity's encryption keys, and the record of its earlier ones.

The current keys are always those in `identity.IDENTITIES`, so clients of every release encrypt to them. The history
serves the few values that are derived from an earlier public key. Available from protocol version 5.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.operation import ID_BYTES, EventKind, Slot
from consilium.contracts.people import identity
from consilium.ledger import codec
from consilium.ledger.crypto import is_group_point
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader

FORMER_KEYS_MAX: Final = 64
"""The maximum number of former keys in a history.

A full history keeps the first keys and the newest ones, so it never blocks a replacement.
"""


class FormerKeys(codec.Wire, frozen=True):
    """Encryption keys that an identity used until `replaced_ms`. Only institutions have an `author_point`."""

    encryption_key: fields.EncryptionKey
    author_point: fields.EncryptionKey | None
    replaced_ms: fields.Time


class KeyHistory(codec.Wire, frozen=True):
    """An identity's former encryption keys, oldest first, and the key that replaced the last of them."""

    former: Annotated[list[FormerKeys], msgspec.Meta(min_length=1, max_length=FORMER_KEYS_MAX), fields.PARTS]
    newest: fields.EncryptionKey


class KeysReplaced(codec.Wire, frozen=True):
    """The data of `keys.replaced`: an identity's new encryption keys."""

    encryption_key: fields.EncryptionKey
    author_point: fields.EncryptionKey | None


HISTORIES: Final = Slot(keys.KEY_HISTORY, (ID_BYTES,), KeyHistory, 6 * 1024)
REPLACED: Final = EventKind("keys.replaced", KeysReplaced)


def former_keys(history: KeyHistory | None, owner: identity.Identity) -> list[FormerKeys]:
    """Return the earlier keys of an identity's current wallet, oldest first.

    An account claim or recovery moves a patient to another wallet, to which the history does not apply.
    """
    return history.former if history is not None and history.newest == owner.encryption_key else []


def replaced_ms(state: StateReader, owner_id: bytes) -> int | None:
    """Return when an identity last replaced its encryption keys, or None if it never has."""
    history = HISTORIES.get(state, owner_id)
    return None if history is None else history.former[-1].replaced_ms


def check_new_keys(
    state: StateReader, owner_id: bytes, encryption_key: bytes, author_point: bytes | None
) -> None:
    """Check that an active identity has never had these keys. Raises Refused `keys.not_new` or `identity.*`."""
    owner = identity.require(state, owner_id)
    if author_point is not None and not is_group_point(author_point):
        raise Refused("identity.bad_point")
    used_keys: list[identity.Identity | FormerKeys] = [
        owner,
        *former_keys(HISTORIES.get(state, owner_id), owner),
    ]
    for key_set in used_keys:
        if key_set.encryption_key == encryption_key or (
            author_point and key_set.author_point == author_point
        ):
            raise Refused("keys.not_new", owner_id.hex())


def replace_encryption_keys(
    owner_id: bytes, encryption_key: bytes, author_point: bytes | None, context: OperationContext
) -> None:
    """Give an identity new encryption keys. The caller must authorise this. Raises the errors of `check_new_keys`."""
    state = context.state
    check_new_keys(state, owner_id, encryption_key, author_point)
    owner = identity.require(state, owner_id)
    retired_keys = FormerKeys(owner.encryption_key, owner.author_point, context.time_ms)
    first_keys, *later_keys = (*former_keys(HISTORIES.get(state, owner_id), owner), retired_keys)
    HISTORIES.put(
        state, KeyHistory([first_keys, *later_keys[1 - FORMER_KEYS_MAX :]], encryption_key), owner_id
    )
    updated_owner = msgspec.structs.replace(owner, encryption_key=encryption_key, author_point=author_point)
    identity.IDENTITIES.put(state, updated_owner, owner_id)
    REPLACED.emit(context, [owner_id], KeysReplaced(encryption_key, author_point))


def replace_signing_keys(owner_id: bytes, key: bytes, context: OperationContext) -> None:
    """Revoke all of an identity's signing keys and authorise a new one. The caller must authorise this.

    Raises Refused `identity.key_taken`.
    """
    state = context.state
    owner = identity.require(state, owner_id)
    if identity.KEYS.get(state, key) is not None:
        raise Refused("identity.key_taken", key.hex())
    identity.end_keys(owner_id, context)
    for old_key in owner.keys:
        identity.KEY_REVOKED.emit(context, [owner_id], identity.KeyChanged(old_key))
    identity.KEYS.put(state, identity.KeyEntry(owner_id, context.time_ms, None), key)
    identity.IDENTITIES.put(state, msgspec.structs.replace(owner, keys=[key]), owner_id)
    identity.KEY_ADDED.emit(context, [owner_id], identity.KeyChanged(key))
