"""Tell patients the names of the staff who accessed their records.

To prevent enumeration of the staff, a practitioner's name is disclosed only if they acted on the patient's records:
requested access, consulted the accounting, used break-glass access, wrote a record or made a local read. The
patient already sees those actions by id. Nothing that a patient does alone, such as granting a consent to an id,
reveals a name. A representative gets the same response. Only the patient also gets the names of staff who read their
data in an application, such as a pharmacist, because only the patient sees those reads.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, Protocol

from consilium.client.rpc.staff_names import SignedNames, StaffName, StaffNamesRequest, names_digest
from consilium.client.wallet import Wallet
from consilium.config.staff_names import StaffNames
from consilium.contracts.access import accounting, emergency
from consilium.contracts.people import identity, representation
from consilium.contracts.writing import writing
from consilium.ledger.crypto import Digest, verify
from consilium.ledger.errors import Refused
from consilium.ledger.execution import Event
from consilium.ledger.state import StateReader
from consilium.node.custody.local_reads.log import OwnReadingLog
from consilium.runtime.cache import BoundedCache
from consilium.runtime.clock import NodeClock
from consilium.storage.events import EVENT_INDEX_LAST, Place

CLOCK_MS_MAX: Final = 5 * 60 * 1000
"""The maximum clock difference between the requester and the node."""
REMEMBERED_MAX: Final = 256
"""The number of patients whose list of accessing staff is cached."""
EVENTS_PER_PAGE: Final = 500
EVENTS_PER_QUESTION_MAX: Final = 20_000
"""The limit of events scanned per patient and request. The next request continues from there."""
LINES_PER_PAGE: Final = 64

_ACCESS_EVENTS: Final = frozenset(
    {
        accounting.DECIDED.name,
        accounting.CONSULTED.name,
        accounting.OPENED.name,
        emergency.DECLARED.name,
        writing.RECORDED.name,
        writing.WITHOUT_REASON.name,
    }
)
"""The events whose subjects, after the patient, are the actors and their institutions."""


class Chain(Protocol):
    """The part of the chain store that this service reads."""

    @property
    def events_base(self) -> int: ...

    @property
    def state(self) -> StateReader: ...

    def events_of(self, subject: bytes, after: Place, limit: int) -> list[tuple[Place, Event]]: ...


@dataclass(slots=True)
class _AccessScan:
    """The identities that acted on a patient's records, with the scan positions in the events and the read log."""

    after: Place
    base_height: int = 0
    log_position: int = 0
    actors: set[bytes] = field(default_factory=set)


class StaffDirectory:
    """The staff directory service. Methods block on disk I/O, so use a thread.

    `readings` is the local read log. `logged_readers` returns everybody whom the gateways have logged as a reader of
    a patient's data.
    """

    def __init__(
        self,
        *,
        names: StaffNames,
        wallet: Wallet,
        chain: Chain,
        chain_id: bytes,
        readings: OwnReadingLog | None,
        clock: NodeClock,
        logged_readers: Callable[[bytes], set[bytes]] = lambda patient: set(),
    ) -> None:
        self._names = names
        self._wallet = wallet
        self._chain = chain
        self._chain_id = chain_id
        self._readings = readings
        self._clock = clock
        self._logged_readers = logged_readers
        self._scans_by_patient: BoundedCache[bytes, _AccessScan] = BoundedCache(REMEMBERED_MAX)
        self._lock = threading.Lock()

    def names(self, request: StaffNamesRequest) -> SignedNames:
        """Return the signed names that the requester may see. Raises Refused `staff.bad_question`, `identity.*`."""
        state, institution = self._chain.state, self._wallet.identity
        digest = request.digest(self._chain_id, institution)
        self._require_signed(request, digest, state)
        names_by_id = self._names.all()
        requested_ids = [
            practitioner
            for practitioner in dict.fromkeys(request.practitioners)
            if practitioner in names_by_id
        ]
        actors = self._find_actors(request, state) if requested_ids else set()
        if request.asker in request.patients and not actors.issuperset(requested_ids):
            actors |= self._logged_readers(request.asker)
        staff_names = tuple(
            StaffName(practitioner, names_by_id[practitioner])
            for practitioner in requested_ids
            if practitioner in actors and self._works_here(practitioner, state)
        )
        signing_key = self._wallet.signing
        return SignedNames(
            institution, staff_names, signing_key.public, signing_key.sign(names_digest(digest, staff_names))
        )

    def _require_signed(self, request: StaffNamesRequest, digest: Digest, state: StateReader) -> None:
        now_ms = self._clock()
        if self._clock.apart_ms(request.asked_ms) > CLOCK_MS_MAX:
            raise Refused(
                "staff.bad_question",
                f"the request was signed at {request.asked_ms} ms; this node's clock says {now_ms}",
            )
        error_code = identity.key_standing(state, request.asker, request.key, now_ms)
        if error_code is not None:
            raise Refused(error_code, request.asker.hex())
        if not verify(request.key, digest, request.signature):
            raise Refused("staff.bad_question", f"the request is not signed by {request.asker.hex()}")

    def _works_here(self, practitioner: bytes, state: StateReader) -> bool:
        account = identity.IDENTITIES.get(state, practitioner)
        institution = self._wallet.identity
        return (
            account is not None and account.kind == identity.PRACTITIONER and account.sponsor == institution
        )

    def _find_actors(self, request: StaffNamesRequest, state: StateReader) -> set[bytes]:
        now_ms = self._clock()
        represented_patients = [
            patient
            for patient in dict.fromkeys(request.patients)
            if representation.capacity_of(state, request.asker, patient, now_ms) is not None
        ]
        with self._lock:
            return {actor for patient in represented_patients for actor in self._actors_of(patient)}

    def _actors_of(self, patient: bytes) -> set[bytes]:
        base_height, scan = self._chain.events_base, self._scans_by_patient.get(patient)
        if scan is None or scan.base_height != base_height:  # The events before a snapshot may have arrived.
            scan = _AccessScan(Place(base_height, EVENT_INDEX_LAST), base_height=base_height)
        self._scans_by_patient[patient] = scan
        for _ in range(EVENTS_PER_QUESTION_MAX // EVENTS_PER_PAGE):
            page = self._chain.events_of(patient, scan.after, EVENTS_PER_PAGE)
            for position, event in page:
                scan.after = position
                if event.kind in _ACCESS_EVENTS and event.subjects[0] == patient:
                    scan.actors.update(event.subjects[1:])
            if len(page) < EVENTS_PER_PAGE:
                break
        self._scan_read_log(patient, scan)
        return scan.actors

    def _scan_read_log(self, patient: bytes, scan: _AccessScan) -> None:
        log = self._readings
        while log is not None:
            try:
                log_entries = log.entries_about(patient, scan.log_position, LINES_PER_PAGE)
            except Refused:  # a damaged log has its own warning
                return
            scan.actors.update(log_entry.entry.reader for log_entry in log_entries)
            scan.log_position += len(log_entries)
            if len(log_entries) < LINES_PER_PAGE:
                return
