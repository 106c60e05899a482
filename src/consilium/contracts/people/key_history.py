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
"""The length of a history. It keeps the first keys and the newest ones, so a full history prevents no replacement."""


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


def former_keys(history: KeyHistory | None, known: identity.Identity) -> list[FormerKeys]:
    """Return the earlier keys of an identity's current wallet, oldest first.

    An account claim or recovery moves a patient to another wallet, to which the history does not apply.
    """
    return history.former if history is not None and history.newest == known.encryption_key else []


def replaced_ms(state: StateReader, who: bytes) -> int | None:
    """Return when an identity last replaced its encryption keys, or None if it never has."""
    history = HISTORIES.get(state, who)
    return None if history is None else history.former[-1].replaced_ms


def check_new_keys(state: StateReader, who: bytes, encryption_key: bytes, author_point: bytes | None) -> None:
    """Check that an active identity has never had these keys. Raises Refused `keys.not_new` or `identity.*`."""
    known = identity.require(state, who)
    if author_point is not None and not is_group_point(author_point):
        raise Refused("identity.bad_point")
    used: list[identity.Identity | FormerKeys] = [known, *former_keys(HISTORIES.get(state, who), known)]
    for one in used:
        if one.encryption_key == encryption_key or (author_point and one.author_point == author_point):
            raise Refused("keys.not_new", who.hex())


def replace_encryption_keys(
    who: bytes, encryption_key: bytes, author_point: bytes | None, context: OperationContext
) -> None:
    """Give an identity new encryption keys. The caller must authorise this. Raises the errors of `check_new_keys`."""
    state = context.state
    check_new_keys(state, who, encryption_key, author_point)
    known = identity.require(state, who)
    ended = FormerKeys(known.encryption_key, known.author_point, context.time_ms)
    first, *later = (*former_keys(HISTORIES.get(state, who), known), ended)
    HISTORIES.put(state, KeyHistory([first, *later[1 - FORMER_KEYS_MAX :]], encryption_key), who)
    changed = msgspec.structs.replace(known, encryption_key=encryption_key, author_point=author_point)
    identity.IDENTITIES.put(state, changed, who)
    REPLACED.emit(context, [who], KeysReplaced(encryption_key, author_point))


def replace_signing_keys(who: bytes, key: bytes, context: OperationContext) -> None:
    """Revoke all of an identity's signing keys and authorise a new one. The caller must authorise this.

    Raises Refused `identity.key_taken`.
    """
    state = context.state
    known = identity.require(state, who)
    if identity.KEYS.get(state, key) is not None:
        raise Refused("identity.key_taken", key.hex())
    identity.end_keys(who, context)
    for old in known.keys:
        identity.KEY_REVOKED.emit(context, [who], identity.KeyChanged(old))
    identity.KEYS.put(state, identity.KeyEntry(who, context.time_ms, None), key)
    identity.IDENTITIES.put(state, msgspec.structs.replace(known, keys=[key]), who)
    identity.KEY_ADDED.emit(context, [who], identity.KeyChanged(key))
