"""Deposits: texts that a patient stores at one institution, and that the patient's erasure and export cover.

Every node keeps a copy of private data, and no node may learn whose it is, so an erasure cannot delete it. An
application therefore deposits a personal text in the recipient's database, and puts only a pointer into private data.
"""

from __future__ import annotations

import re
from typing import Final

from consilium.client.crypto import boxes
from consilium.client.custody import institutions
from consilium.client.operations.charts.patient_data import NO_LOG
from consilium.client.operations.network.rules import shared_version
from consilium.client.request_keys import request_key
from consilium.client.rpc.deposit_calls import (
    TEXT_CHARS_MAX as TEXT_CHARS_MAX,
    Deposit as Deposit,
    DepositedValue,
    DepositValue,
    Ticket,
    deposit_request_digest,
)
from consilium.client.session import Session
from consilium.contracts.people import identity
from consilium.ledger import codec
from consilium.ledger.errors import Refused

PROTOCOL_VERSION_MIN: Final = 5
"""The protocol version from which every recipient's software can resolve a pointer to a deposit."""
ANY_MEMBER_VERSION_MIN: Final = 10
"""The protocol version from which a member without a validator can resolve one too."""
DELETED: Final = "(erased or expired)"
"""What a reader shows in place of a text that no longer exists."""

_POINTER: Final = re.compile(r"consilium:deposit/([0-9a-f]{32})")
_UNSUPPORTED: Final = (NO_LOG, "rpc.unknown_method")


def pointer(ticket: bytes) -> str:
    """Return the pointer that private data contains in place of a deposited text."""
    return f"consilium:deposit/{ticket.hex()}"


async def store(session: Session, institution: bytes, deposit: Deposit) -> bool:
    """Store the deposit of the session's patient at an institution. It is idempotent.

    Returns:
        False if the caller must send the text itself, because the session is not that patient's, the institution has
        no node that can be reached, or the network's protocol version is too old.

    Raises:
        Refused: `erasure.erased`, `letters.full`, or `rpc.*` and `database.*` if the institution is unavailable.
    """
    patient_identity = await session.state(identity.IDENTITIES, deposit.patient)
    if (
        patient_identity is None
        or patient_identity.kind != identity.PATIENT
        or session.identity != deposit.patient
    ):
        return False
    has_validator = institution in await institutions.discover(session.rpc)
    version_min = PROTOCOL_VERSION_MIN if has_validator else ANY_MEMBER_VERSION_MIN
    node = await institutions.node_of(session.rpc, institution)
    if node is None or await shared_version(session) < version_min:
        return False
    signing_key, requested_ms = await request_key(session), session.clock_ms
    params = {
        "sealed": await _sealed_for(session, institution, deposit),
        "key": signing_key.public.hex(),
        "asked_ms": requested_ms,
        "signature": signing_key.sign(
            deposit_request_digest(session.chain_id, institution, deposit, requested_ms)
        ).hex(),
    }
    try:
        await node.ask("patients.deposit", params, DepositValue)
    except Refused as refusal:
        if refusal.code not in _UNSUPPORTED and (has_validator or refusal.code != "rpc.unreachable"):
            raise
        return False
    return True


async def resolve(session: Session, institution: bytes, text: str) -> str | None:
    """Return the deposited text if `text` is a pointer, and otherwise `text`. Return None if the deposit is gone.

    Raises:
        Refused: `rpc.*` or `database.*` if the institution is unavailable.
    """
    if (pointer_match := _POINTER.fullmatch(text)) is None:
        return text
    if (node := await institutions.node_of(session.rpc, institution)) is None:
        raise Refused("rpc.unreachable", f"institution {institution.hex()} is no member")
    reply_key = boxes.new_box_key()
    encrypted_ticket = await _sealed_for(
        session, institution, Ticket(bytes.fromhex(pointer_match[1]), reply_key.public)
    )
    response = await node.ask("patients.deposited", {"sealed": encrypted_ticket}, DepositedValue)
    return (
        None
        if response.sealed is None
        else boxes.open_sealed(reply_key, response.sealed).decode(errors="replace")
    )


async def _sealed_for(session: Session, institution: bytes, value: codec.Wire) -> bytes:
    return boxes.seal_to((await session.identity_of(institution)).encryption_key, codec.encode(value))
