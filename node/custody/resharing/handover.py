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

    def lacks_header_key(self, state: StateReader, record_id: bytes) -> bool:
        """Return whether this institution became a custodian by re-sharing and cannot open the record's header."""
        record = records.RECORDS.get(state, record_id)
        history = None if record is None else sharings.history(state, record.compartment, record.epoch)
        if record is None or history is None or self._wallet.identity not in history.added:
            return False
        if self._wallet.identity in history.former or records.is_erased(state, record):
            return False
        if self._shares.handed_key(record.envelope) is not None:
            return False
        if self._header_key(record_id, record, None) is None:
            return True
        self._shares.put_handed_keys({record.envelope: OWN_SLOT}, sync=False)
        return False

    def lacks_conditions(self, state: StateReader, consent_id: bytes, time_ms: int) -> bool:
        """Return whether this institution must enforce a consent's conditions and cannot open them."""
        stored_consent = consent.CONSENTS.get(state, consent_id)
        if (
            stored_consent is None
            or stored_consent.obligations is None
            or stored_consent.not_after <= time_ms
        ):
            return False
        if not consent.stands(state, stored_consent) or not _is_patient_custodian(
            state, self._wallet.identity, stored_consent.patient
        ):
            return False
        encrypted_conditions = self._conditions(stored_consent.obligations)
        return (
            encrypted_conditions is None
            or self._conditions_key(encrypted_conditions, self._shares.handed_key(stored_consent.obligations))
            is None
        )

    def has_envelope(self, state: StateReader, record_id: bytes) -> bool:
        """Return whether a record's envelope is here, without which its header key cannot be verified."""
        record = records.RECORDS.get(state, record_id)
        return record is not None and self._vault.has(record.envelope)

    def serve(self, sender: bytes, request: HandoverRequest) -> HandoverReply:
        """Return those of the requested items that belong with `sender` as a current custodian."""
        state = Overlay(self._state())
        recipient_key = identity.require_role(state, sender, identity.CUSTODIAN).encryption_key
        reply = HandoverReply([], [])
        for record_id in request.records:
            record, key = records.RECORDS.get(state, record_id), None
            if record is not None and sender in _custodians(state, record.compartment, record.epoch):
                key = self._header_key(record_id, record, self._shares.handed_key(record.envelope))
            reply.header_keys.append(None if key is None else boxes.seal_to(recipient_key, key))
        for consent_id in request.consents:
            stored_consent, handed_conditions = consent.CONSENTS.get(state, consent_id), None
            if (
                stored_consent is not None
                and stored_consent.obligations
                and _is_patient_custodian(state, sender, stored_consent.patient)
            ):
                handed_conditions = self._hand_conditions(stored_consent.obligations, recipient_key)
            reply.conditions.append(handed_conditions)
        return reply

    def accept(self, request: HandoverRequest, reply: HandoverReply) -> None:
        """Durably store the valid items of a reply, and ignore the others."""
        state = Overlay(self._state())
        valid_keys: dict[bytes, bytes] = {}
        for record_id, encrypted_key in zip(request.records, reply.header_keys, strict=False):
            record = records.RECORDS.get(state, record_id)
            if record and encrypted_key and self._header_key(record_id, record, encrypted_key) is not None:
                valid_keys[record.envelope] = encrypted_key
        for consent_id, handed_conditions in zip(request.consents, reply.conditions, strict=False):
            stored_consent = consent.CONSENTS.get(state, consent_id)
            if (
                stored_consent is None
                or handed_conditions is None
                or envelope_digest(handed_conditions.sealed) != stored_consent.obligations
            ):
                continue
            digest = envelope_digest(handed_conditions.sealed)
            if not tombstones.patient_erased(state, stored_consent.patient) and not self._vault.erased(
                digest
            ):
                self._vault.put_many([(digest, handed_conditions.sealed)])
                if (
                    handed_conditions.key
                    and self._conditions_key(handed_conditions.sealed, handed_conditions.key) is not None
                ):
                    valid_keys[digest] = handed_conditions.key
        self._shares.put_handed_keys(valid_keys, sync=True)
        # The eraser may have passed in the meantime.
        self._shares.erase_handed_keys([digest for digest in valid_keys if self._vault.erased(digest)])

    def _hand_conditions(self, digest: bytes, recipient_key: bytes) -> HandedConditions | None:
        encrypted_conditions = self._conditions(digest)
        if encrypted_conditions is None:
            return None
        key = self._conditions_key(encrypted_conditions, self._shares.handed_key(digest))
        return HandedConditions(
            encrypted_conditions, None if key is None else boxes.seal_to(recipient_key, key)
        )

    def _conditions(self, digest: bytes) -> bytes | None:
        with suppress(Refused):
            encrypted_conditions = self._vault.get(digest)
            return (
                encrypted_conditions
                if encrypted_conditions is not None and envelope_digest(encrypted_conditions) == digest
                else None
            )
        return None

    def _conditions_key(self, encrypted_conditions: bytes, handed_key: bytes | None) -> bytes | None:
        with suppress(Refused):
            return conditions_key(encrypted_conditions, self._wallet.encryption, handed_key)
        return None

    def _header_key(self, record_id: bytes, record: records.Record, handed_key: bytes | None) -> bytes | None:
        context = Context(self._chain_id, record_id, record.compartment, record.epoch, record.author)
        with suppress(Refused):
            return header_key_of(self._head(record), context, self._wallet.encryption, handed_key)
        return None

    def _head(self, record: records.Record) -> EnvelopeHead:
        return split_head((self._vault.piece(record.envelope, 0) or b"",)).head


def _custodians(state: StateReader, compartment: bytes, epoch_number: int) -> list[bytes]:
    epoch = records.EPOCHS.get(state, compartment, records.epoch_bytes(epoch_number))
    return [] if epoch is None else epoch.custodians


def _is_patient_custodian(state: StateReader, institution: bytes, patient: bytes) -> bool:
    """Return whether an institution is a custodian of any epoch of a patient who has not been erased."""
    patient_state = records.PATIENTS.get(state, patient)
    if patient_state is None or tombstones.patient_erased(state, patient):
        return False
    return any(
        institution in _custodians(state, compartment, epoch_number)
        for compartment in patient_state.compartments
        if (compartment_state := records.COMPARTMENTS.get(state, compartment)) is not None
        for epoch_number in range(
            compartment_state.epoch, max(-1, compartment_state.epoch - EPOCHS_SEARCHED_MAX), -1
        )
    )
