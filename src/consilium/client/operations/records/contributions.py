"""Add patient-supplied records to a chart."""

from __future__ import annotations

import asyncio

from consilium.client import patient_requests
from consilium.client.crypto.envelope import Context
from consilium.client.crypto.records import seal
from consilium.client.crypto.stream import sealed_size
from consilium.client.documents import part2_notice
from consilium.client.operations.records.records import Payload, class_map_from, place_for
from consilium.client.rpc.patient_requests import UPLOAD, UPLOAD_BYTES_MAX, Accepted
from consilium.client.session import Session, new_id
from consilium.contracts.writing.contributions import Contribute
from consilium.ledger.errors import Refused


async def contribute(session: Session, patient: bytes, payload: Payload) -> bytes:
    """Encrypt a record, upload it to the session's node, and anchor it with the patient as its author.

    A representative cannot tell the sensitive compartments apart, so their sensitive record is filed under all.

    Args:
        session: The session of the patient, a guardian or a delegate, on a validator's node.
        patient: The patient's id.
        payload: The record.

    Returns:
        The record's id.

    Raises:
        Refused: `sealing.too_large`, `records.cannot_contribute`, `uploads.*`, and the ledger's errors.
    """
    if sealed_size(len(payload.raw)) > UPLOAD_BYTES_MAX:
        raise Refused("sealing.too_large", f"the limit is {UPLOAD_BYTES_MAX} bytes after encryption")
    if (institution := (await session.rpc.status())["institution"]) is None:
        raise Refused("uploads.unavailable")
    class_map = await class_map_from(session, session.wallet) if patient == session.identity else None
    encryption_target = await place_for(session, patient, payload.classes, class_map)
    record_id = payload.record or new_id()
    context = Context(
        session.chain_id, record_id, encryption_target.compartment, encryption_target.epoch, patient
    )
    header = part2_notice.labelled(payload.header, payload.classes)
    sealed_record = await asyncio.to_thread(
        seal,
        payload.raw,
        context,
        encryption_target.point,
        session.wallet.author_keys,
        encryption_target.custodians,
        header,
    )
    await patient_requests.send(
        session, bytes.fromhex(institution), UPLOAD, patient, sealed_record.envelope, Accepted, session.rpc
    )
    body = Contribute(
        record_id,
        encryption_target.compartment,
        list(encryption_target.also),
        encryption_target.epoch,
        new_id(),
        0,
        1,
        sealed_record.anchor,
        sealed_record.digest,
    )
    await session.act("contributions.add", body)
    return record_id
