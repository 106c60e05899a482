"""Back up which compartment holds which category, in the format of `web/client/class-backup.ts`.

Each custodian stores a key, and the map encrypted under the previous custodian's key. No custodian can read or alter
the map alone, and each releases its part only to the patient's current key.
"""

from __future__ import annotations

import base64
import secrets
from collections.abc import Mapping
from contextlib import suppress
from itertools import permutations
from typing import Final

import msgspec

from consilium.applications.recovery.errors import BACKUP_INCOMPLETE, NO_BACKUP
from consilium.client import CertifiedState, Session, boxes, class_map_from, data_of, deposits, new_id
from consilium.contracts.api import ID_BYTES, classes, custody_of
from consilium.ledger.api import Refused, codec

APPLICATION: Final = "recovery"
REFERENCE: Final = bytes(ID_BYTES)

_CODES: Final = {name: code for code, name in classes.NAMES.items()}


async def categories_of(session: Session) -> dict[bytes, int]:
    """Return each compartment's category. Raises Refused `records.class_map_wrong` if the wallet does not know them."""
    known = await class_map_from(session, session.wallet.speaking_for(session.identity))
    return {one.compartment: one.class_code for one in known.entries}


async def store(session: Session, categories: Mapping[bytes, int]) -> list[bytes]:
    """Replace the backup of the session's patient, and return the custodians that store it.

    Raises Refused `recovery.backup_incomplete` after it has tried every custodian.
    """
    patient, custodians = session.identity, await _custodians(session)
    plain = msgspec.json.encode({one.hex(): classes.NAMES[code] for one, code in categories.items()})
    keys = [secrets.token_bytes(boxes.CIPHER_KEY_BYTES) for _ in custodians]
    failures = []
    for index, custodian in enumerate(custodians):
        sealed = boxes.encrypt(keys[index - 1], boxes.SINGLE_USE, plain, patient)
        text = f"{keys[index].hex()} {base64.b64encode(sealed).decode()}"
        part = deposits.Deposit(patient, APPLICATION, REFERENCE, new_id(), text, codec.UINT_MAX)
        try:
            if not await deposits.store(session, custodian, part):
                failures.append(f"{custodian.hex()} takes no deposits")
        except Refused as refusal:
            failures.append(f"{custodian.hex()} answered {refusal.code}")
    if failures:
        raise BACKUP_INCOMPLETE("; ".join(failures))
    return custodians


async def fetch(session: Session) -> dict[bytes, int]:
    """Return each compartment's category from the backup.

    Raises Refused `recovery.no_backup`, or the error of an unavailable institution if the others' parts do not suffice.
    """
    collected, custodians = await data_of(session), await _custodians(session)
    parts = {
        institution: str(item.value.get("text"))
        for institution, items in collected.items.items()
        for item in items
        if (item.application, item.section) == (APPLICATION, "deposits") and isinstance(item.value, dict)
    }
    # One custodian's own key and ciphertext prove nothing if there are others, because it could have made both.
    pairs = [(one, one) for one in custodians] if len(custodians) == 1 else list(permutations(parts, 2))
    for key_holder, map_holder in pairs:
        with suppress(Refused, KeyError, ValueError, msgspec.DecodeError):
            return _combine(session.identity, parts[key_holder], parts[map_holder])
    for custodian in custodians:
        if custodian in collected.errors:
            raise collected.errors[custodian]
    raise NO_BACKUP()


def _combine(patient: bytes, key_part: str, map_part: str) -> dict[bytes, int]:
    key, sealed = bytes.fromhex(key_part.partition(" ")[0]), base64.b64decode(map_part.partition(" ")[2])
    if len(key) != boxes.CIPHER_KEY_BYTES:
        raise ValueError("the key has the wrong length")
    names = msgspec.json.decode(boxes.decrypt(key, boxes.SINGLE_USE, sealed, patient), type=dict[str, str])
    return {bytes.fromhex(one): _CODES[name] for one, name in names.items()}


async def _custodians(session: Session) -> list[bytes]:
    return await CertifiedState(session.rpc).judge(lambda state: custody_of(state, session.identity)[0])
