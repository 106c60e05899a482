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
    class_map = await class_map_from(session, session.wallet.speaking_for(session.identity))
    return {map_entry.compartment: map_entry.class_code for map_entry in class_map.entries}


async def store(session: Session, categories: Mapping[bytes, int]) -> list[bytes]:
    """Replace the backup of the session's patient, and return the custodians that store it.

    Raises Refused `recovery.backup_incomplete` after it has tried every custodian.
    """
    patient, custodians = session.identity, await _custodians(session)
    plaintext = msgspec.json.encode(
        {compartment.hex(): classes.NAMES[code] for compartment, code in categories.items()}
    )
    keys = [secrets.token_bytes(boxes.CIPHER_KEY_BYTES) for _ in custodians]
    failures = []
    for index, custodian in enumerate(custodians):
        ciphertext = boxes.encrypt(keys[index - 1], boxes.SINGLE_USE, plaintext, patient)
        backup_part = f"{keys[index].hex()} {base64.b64encode(ciphertext).decode()}"
        deposit = deposits.Deposit(patient, APPLICATION, REFERENCE, new_id(), backup_part, codec.UINT_MAX)
        try:
            if not await deposits.store(session, custodian, deposit):
                failures.append(f"{custodian.hex()} does not accept deposits")
        except Refused as refusal:
            failures.append(f"{custodian.hex()} answered {refusal.code}")
    if failures:
        raise BACKUP_INCOMPLETE("; ".join(failures))
    return custodians


async def fetch(session: Session) -> dict[bytes, int]:
    """Return each compartment's category from the backup.

    Raises Refused `recovery.no_backup`, or the error of an unavailable institution if the others' parts do not suffice.
    """
    patient_data, custodians = await data_of(session), await _custodians(session)
    parts_by_institution = {
        institution: str(exported_item.value.get("text"))
        for institution, items in patient_data.items.items()
        for exported_item in items
        if (exported_item.application, exported_item.section) == (APPLICATION, "deposits")
        and isinstance(exported_item.value, dict)
    }
    # One custodian's own key and ciphertext prove nothing if there are others, because it could have made both.
    pairs = (
        [(custodian, custodian) for custodian in custodians]
        if len(custodians) == 1
        else list(permutations(parts_by_institution, 2))
    )
    for key_holder, map_holder in pairs:
        with suppress(Refused, KeyError, ValueError, msgspec.DecodeError):
            return _combine(
                session.identity, parts_by_institution[key_holder], parts_by_institution[map_holder]
            )
    for custodian in custodians:
        if custodian in patient_data.errors:
            raise patient_data.errors[custodian]
    raise NO_BACKUP()


def _combine(patient: bytes, key_part: str, map_part: str) -> dict[bytes, int]:
    key, ciphertext = bytes.fromhex(key_part.partition(" ")[0]), base64.b64decode(map_part.partition(" ")[2])
    if len(key) != boxes.CIPHER_KEY_BYTES:
        raise ValueError("the key has the wrong length")
    category_names = msgspec.json.decode(
        boxes.decrypt(key, boxes.SINGLE_USE, ciphertext, patient), type=dict[str, str]
    )
    return {bytes.fromhex(compartment): _CODES[name] for compartment, name in category_names.items()}


async def _custodians(session: Session) -> list[bytes]:
    """Return the patient's custodians without former members, which an erased compartment still names.

    The node's list of members is not certified, so it may never leave one custodian with the whole backup.
    """
    custodians = await CertifiedState(session.rpc).judge(lambda state: custody_of(state, session.identity)[0])
    members = {validator["institution"] for validator in (await session.rpc.status())["validators"]}
    remaining_custodians = [custodian for custodian in custodians if custodian.hex() in members]
    return remaining_custodians if len(remaining_custodians) > 1 else custodians
