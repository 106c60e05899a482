"""Authenticate and answer the signed requests of `client.rpc.patient_requests`."""

from __future__ import annotations

import math
from collections.abc import Callable
from threading import Lock
from typing import Any, Final

import msgspec

from consilium.client.crypto import envelope
from consilium.client.rpc import patient_requests as calls
from consilium.contracts.custody import managed
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.people import identity, representation, vital_status
from consilium.contracts.records import records
from consilium.contracts.records.tombstones import patient_erased
from consilium.contracts.writing import contributions
from consilium.database.lazy import LazyDatabase
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.node.custody.local_reads.service import LocalReadService
from consilium.node.services.notifications.service import NotificationService
from consilium.runtime.clock import NodeClock
from consilium.runtime.rate_limit import RateLimiter
from consilium.storage.vault.port import EnvelopeStore

UPLOAD_BYTES_PER_DAY_MAX: Final = 200_000_000
"""The maximum number of bytes that one sender may upload to one node per day."""
UPLOAD_COST_BYTES_MIN: Final = 100_000
"""The minimum size that an upload counts against the daily limit, so that the number of uploads is limited too."""
NOTICES_PER_MINUTE_MAX: Final = 600
"""The maximum number of notices that one member may send to this one per minute."""


class PatientRequests:
    """The service behind uploads, correction requests and notification settings. Call `answer` in a thread."""

    def __init__(
        self,
        *,
        reads: LocalReadService,
        database: LazyDatabase,
        vault: EnvelopeStore | None,
        notifications: NotificationService,
        chain_id: bytes,
        state: Callable[[], StateReader],
        clock: NodeClock,
    ) -> None:
        """Create the service. `vault` is None on an observer, because custodians do not fetch envelopes from
        observers.
        """
        self._reads = reads
        self._database = database
        self._vault = vault
        self._notifications = notifications
        self._chain_id = chain_id
        self._state = state
        self._clock = clock
        self._upload_limiter = RateLimiter(UPLOAD_BYTES_PER_DAY_MAX, DAY_MS)
        self._limiter_lock = Lock()
        self._notice_limiter = RateLimiter(NOTICES_PER_MINUTE_MAX)

    def answer(self, method: str, request: calls.SignedRequest) -> msgspec.Struct:
        """Verify a request, and carry it out. Raises Refused `readings.*`, `identity.*`, or the method's errors."""
        patient, key = bytes(request.patient), bytes(request.key)
        key_entry = identity.KEYS.get(self._state(), key)
        sender = bytes(request.sender or patient) if key_entry is None else key_entry.identity
        digest = calls.request_digest(
            self._chain_id, self._reads.institution, method, patient, request.body, request.asked_ms
        )
        self._reads.require_signed(sender, key, request.asked_ms, digest, bytes(request.signature))
        representation.require_patient(self._state(), patient)
        if method == calls.NOTIFY:
            return self._notify(patient, sender)
        if method == calls.NOTIFY_MEMBER:
            return self._receive_notice(patient, sender, _decode(request.body, calls.MemberNotice))
        capacity = representation.capacity_of(self._state(), sender, patient, self._clock())
        if sender != patient and not managed.is_own_key(self._state(), sender, key):
            capacity = None  # As on the ledger, a session key cannot act for somebody else.
        change = (
            _decode(request.body, calls.NotificationChange)
            if method == calls.CONFIGURE_NOTIFICATIONS
            else None
        )
        is_settings_change = change is not None and not isinstance(change, calls.ShowSettings)
        if is_settings_change or method in (calls.UPLOAD, calls.REQUEST_CORRECTION):
            representation.require_writable(self._state(), sender, patient, self._clock())
        if method == calls.UPLOAD:
            return self._upload(patient, sender, capacity, request.body)
        if change is not None:
            if sender != patient:
                raise Refused("notifications.not_allowed", "people manage only their own notifications")
            return self._notifications.configure(patient, change)
        if capacity not in (representation.PATIENT, representation.GUARDIAN):
            raise Refused("corrections.cannot_request", "only the patient or a guardian may ask")
        is_new = method == calls.REQUEST_CORRECTION
        new_request = _decode(request.body, calls.NewCorrectionRequest) if is_new else None
        return self._handle_corrections(patient, sender, new_request)

    def _notify(self, patient: bytes, sender: bytes) -> calls.Accepted:
        if identity.require(self._state(), sender).kind != identity.INSTITUTION:
            raise Refused("notifications.not_allowed", "only an institution can notify a patient")
        # Tips, reminders and replies stop with a death. Notices of the death and of reads come from the ledger.
        if not vital_status.has_died(self._state(), patient, self._clock()):
            self._notifications.notify(patient)
        return calls.Accepted()

    def _receive_notice(self, patient: bytes, sender: bytes, body: calls.MemberNotice) -> calls.Accepted:
        # A node starts without the database's libraries.
        from consilium.database import member_notices

        if identity.require(self._state(), sender).kind != identity.INSTITUTION:
            raise Refused("notifications.not_allowed", "only an institution can send a notice to a member")
        with self._limiter_lock:
            wait_s = self._notice_limiter.take(sender)
        if wait_s:
            raise Refused("notices.too_many", f"try again in {math.ceil(wait_s)} seconds")
        record_ids = tuple(map(bytes.fromhex, body.records))
        notice = member_notices.Notice(
            sender, body.kind, patient, bytes.fromhex(body.subject), record_ids, event_ms=body.event_ms
        )
        database = self._database()
        database.prepare(member_notices.SCHEMA)
        with database.write() as transaction:
            # This check holds the write lock, so that no notice can follow the deletion of the patient's rows.
            if not patient_erased(self._state(), patient):
                member_notices.receive(transaction, notice, self._clock())
        return calls.Accepted()

    def _upload(
        self, patient: bytes, sender: bytes, capacity: str | None, envelope_bytes: bytes
    ) -> calls.Accepted:
        if self._vault is None:
            raise Refused("uploads.unavailable")
        if capacity not in contributions.CAPACITIES:
            raise Refused("records.cannot_contribute", patient.hex())
        self._require_not_erased(patient)
        envelope.parse(
            envelope_bytes
        )  # The vault collects only unanchored data that has the form of a record.
        with self._limiter_lock:
            wait_s = self._upload_limiter.take(sender, max(len(envelope_bytes), UPLOAD_COST_BYTES_MIN))
        if wait_s:
            raise Refused("uploads.too_much", f"try again in {math.ceil(wait_s / 60)} minutes")
        self._vault.put_many([(envelope.envelope_digest(envelope_bytes), envelope_bytes)])
        return calls.Accepted()

    def _handle_corrections(
        self, patient: bytes, sender: bytes, new_request: calls.NewCorrectionRequest | None
    ) -> calls.CorrectionRequests:
        """Store a new request, if there is one. Return all requests, of which a guardian sees only their own."""
        # A node starts without the database's libraries.
        from consilium.ingest.review import correction_requests
        from consilium.ingest.review.store import ReviewQueue

        if new_request is None and not self._database.was_created:
            return calls.CorrectionRequests([])
        queue = ReviewQueue(self._database())
        if new_request is not None:
            with queue.database.write():
                # This check holds the write lock, so that no request can follow the deletion of the patient's rows.
                self._require_not_erased(patient)
                self._require_correctable(bytes.fromhex(new_request.record), patient, sender)
                correction_requests.hold(queue, patient, sender, new_request)
        with queue.database.read() as transaction:
            requests = correction_requests.requests_of(transaction, patient)
        return calls.CorrectionRequests(
            [request for request in requests if sender == patient or request.requester == sender.hex()]
        )

    def _require_correctable(self, record_id: bytes, patient: bytes, sender: bytes) -> None:
        state = self._state()
        record_entry = records.visible_record(state, record_id)
        compartment = (
            None if record_entry is None else records.COMPARTMENTS.get(state, record_entry.compartment)
        )
        if record_entry is None or compartment is None or compartment.patient != patient:
            raise Refused("corrections.unknown_record", record_id.hex())
        if record_entry.author != self._reads.institution:
            raise Refused("corrections.cannot_request", "another author wrote this record")
        if sender != patient and not compartment.general:
            raise Refused("corrections.cannot_request", "a guardian cannot read sensitive records")

    def _require_not_erased(self, patient: bytes) -> None:
        if patient_erased(self._state(), patient):
            raise Refused("erasure.erased", patient.hex())


def _decode(body: bytes, body_type: Any) -> Any:
    if len(body) > calls.JSON_BYTES_MAX:
        raise Refused("codec.oversized", f"the request's body exceeds {calls.JSON_BYTES_MAX} bytes")
    try:
        return msgspec.json.decode(body, type=body_type)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Refused("codec.malformed", f"the request's body: {error}") from None
