"""Hand over what a custodian needs to enforce consent conditions: the conditions, their key, and header keys.

Writers encrypt these to the custodians of their day, and the ledger commits to those bytes. A custodian that was
added later, lost its disk, or never received the conditions therefore asks the others. It verifies each key against
its commitment, and stores it encrypted to itself. A header key does not open the record's content.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Final

from consilium.client.crypto import boxes
from consilium.client.crypto.envelope import Context, EnvelopeHead, envelope_digest, header_key_of
from consilium.client.crypto.obligations import conditions_key
from consilium.client.crypto.record_streams import split_head
from consilium.client.wallet import Wallet
from consilium.contracts.access import consent
from consilium.contracts.people import identity
from consilium.contracts.records import records, sharings, tombstones
from consilium.ledger.errors import Refused
from consilium.ledger.state import Overlay, StateReader
from consilium.node.custody.resharing.messages import HandedConditions, HandoverReply, HandoverRequest
from consilium.storage.shares import ShareVault
from consilium.storage.vault.port import EnvelopeStore

EPOCHS_SEARCHED_MAX: Final = 512
"""The number of a compartment's newest epochs whose custodians receive the patient's conditions."""
OWN_SLOT: Final = b""
"""Stored instead of a key if the header is encrypted to this custodian, so that the envelope is read only once."""


class Handover:
    """Finds, serves and stores header keys and conditions. Methods block. `vault` must hide erased data."""

    def __init__(
        self,
        *,
        wallet: Wallet,
        chain_id: bytes,
        state: Callable[[], StateReader],
        shares: ShareVault,
        vault: EnvelopeStore,
    ) -> None:
        self._wallet = wallet
        self._chain_id = chain_id
        self._state = state
        self._shares = shares
        self._vault = vault

    def lacks_header_key(self, state: StateReader, identifier: bytes) -> bool:
        """Return whether this institution became a custodian by re-sharing and cannot open the record's header."""
        record = records.RECORDS.get(state, identifier)
        history = None if record is None else sharings.history(state, record.compartment, record.epoch)
        if record is None or history is None or self._wallet.identity not in history.added:
            return False
        if self._wallet.identity in history.former or records.is_erased(state, record):
            return False
        if self._shares.handed_key(record.envelope) is not None:
            return False
        if self._header_key(identifier, record, None) is None:
            return True
        self._shares.put_handed_keys({record.envelope: OWN_SLOT}, sync=False)
        return False

    def lacks_conditions(self, state: StateReader, identifier: bytes, time_ms: int) -> bool:
        """Return whether this institution must enforce a consent's conditions and cannot open them."""
        known = consent.CONSENTS.get(state, identifier)
        if known is None or known.obligations is None or known.not_after <= time_ms:
            return False
        if not consent.stands(state, known) or not _keeps_patient(
            state, self._wallet.identity, known.patient
        ):
            return False
        sealed = self._conditions(known.obligations)
        return (
            sealed is None or self._conditions_key(sealed, self._shares.handed_key(known.obligations)) is None
        )

    def has_envelope(self, state: StateReader, identifier: bytes) -> bool:
        """Return whether a record's envelope is here, without which its header key cannot be verified."""
        record = records.RECORDS.get(state, identifier)
        return record is not None and self._vault.has(record.envelope)

    def serve(self, sender: bytes, request: HandoverRequest) -> HandoverReply:
        """Return those of the requested items that belong with `sender` as a current custodian."""
        state = Overlay(self._state())
        recipient = identity.require_role(state, sender, identity.CUSTODIAN).encryption_key
        reply = HandoverReply([], [])
        for identifier in request.records:
            record, key = records.RECORDS.get(state, identifier), None
            if record is not None and sender in _custodians(state, record.compartment, record.epoch):
                key = self._header_key(identifier, record, self._shares.handed_key(record.envelope))
            reply.header_keys.append(None if key is None else boxes.seal_to(recipient, key))
        for identifier in request.consents:
            known, handed = consent.CONSENTS.get(state, identifier), None
            if known is not None and known.obligations and _keeps_patient(state, sender, known.patient):
                handed = self._hand_conditions(known.obligations, recipient)
            reply.conditions.append(handed)
        return reply

    def accept(self, request: HandoverRequest, reply: HandoverReply) -> None:
        """Durably store the valid items of a reply, and ignore the others."""
        state = Overlay(self._state())
        valid: dict[bytes, bytes] = {}
        for identifier, slot in zip(request.records, reply.header_keys, strict=False):
            record = records.RECORDS.get(state, identifier)
            if record and slot and self._header_key(identifier, record, slot) is not None:
                valid[record.envelope] = slot
        for identifier, handed in zip(request.consents, reply.conditions, strict=False):
            known = consent.CONSENTS.get(state, identifier)
            if known is None or handed is None or envelope_digest(handed.sealed) != known.obligations:
                continue
            digest = envelope_digest(handed.sealed)
            if not tombstones.patient_erased(state, known.patient) and not self._vault.erased(digest):
                self._vault.put_many([(digest, handed.sealed)])
                if handed.key and self._conditions_key(handed.sealed, handed.key) is not None:
                    valid[digest] = handed.key
        self._shares.put_handed_keys(valid, sync=True)
        # The eraser may have passed in the meantime.
        self._shares.erase_handed_keys([digest for digest in valid if self._vault.erased(digest)])

    def _hand_conditions(self, digest: bytes, recipient: bytes) -> HandedConditions | None:
        sealed = self._conditions(digest)
        if sealed is None:
            return None
        key = self._conditions_key(sealed, self._shares.handed_key(digest))
        return HandedConditions(sealed, None if key is None else boxes.seal_to(recipient, key))

    def _conditions(self, digest: bytes) -> bytes | None:
        with suppress(Refused):
            sealed = self._vault.get(digest)
            return sealed if sealed is not None and envelope_digest(sealed) == digest else None
        return None

    def _conditions_key(self, sealed: bytes, handed: bytes | None) -> bytes | None:
        with suppress(Refused):
            return conditions_key(sealed, self._wallet.encryption, handed)
        return None

    def _header_key(self, identifier: bytes, record: records.Record, handed: bytes | None) -> bytes | None:
        context = Context(self._chain_id, identifier, record.compartment, record.epoch, record.author)
        with suppress(Refused):
            return header_key_of(self._head(record), context, self._wallet.encryption, handed)
        return None

    def _head(self, record: records.Record) -> EnvelopeHead:
        return split_head((self._vault.piece(record.envelope, 0) or b"",)).head


def _custodians(state: StateReader, compartment: bytes, number: int) -> list[bytes]:
    epoch = records.EPOCHS.get(state, compartment, records.epoch_bytes(number))
    return [] if epoch is None else epoch.custodians


def _keeps_patient(state: StateReader, institution: bytes, patient: bytes) -> bool:
    """Return whether an institution is a custodian of any epoch of a patient who has not been erased."""
    opened = records.PATIENTS.get(state, patient)
    if opened is None or tombstones.patient_erased(state, patient):
        return False
    return any(
        institution in _custodians(state, compartment, number)
        for compartment in opened.compartments
        if (known := records.COMPARTMENTS.get(state, compartment)) is not None
        for number in range(known.epoch, max(-1, known.epoch - EPOCHS_SEARCHED_MAX), -1)
    )
