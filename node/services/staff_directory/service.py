"""Tell patients the names of the staff who accessed their records.

To prevent enumeration of the staff, a practitioner's name is disclosed only if they acted on the patient's records:
requested access, consulted the accounting, used break-glass access, wrote a record or made a local read. The
patient already sees those actions by id. Nothing that a patient does alone, such as granting a consent to an id,
reveals a name. A representative gets the same response.
"""

from __future__ import annotations

import threading
from collections import OrderedDict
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

_ACTED: Final = frozenset(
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
    def base(self) -> int: ...

    @property
    def state(self) -> StateReader: ...

    def events_of(self, subject: bytes, after: Place, limit: int) -> list[tuple[Place, Event]]: ...


@dataclass(slots=True)
class _Acted:
    """The identities that acted on a patient's records, with the scan positions in the events and the read log."""

    after: Place
    lines: int = 0
    who: set[bytes] = field(default_factory=set)


class StaffDirectory:
    """The staff directory service. `readings` is the local read log. Methods block on disk I/O, so use a thread."""

    def __init__(
        self,
        *,
        names: StaffNames,
        wallet: Wallet,
        chain: Chain,
        chain_id: bytes,
        readings: OwnReadingLog | None,
        clock: NodeClock,
    ) -> None:
        self._names = names
        self._wallet = wallet
        self._chain = chain
        self._chain_id = chain_id
        self._readings = readings
        self._clock = clock
        self._acted: OrderedDict[bytes, _Acted] = OrderedDict()
        self._lock = threading.Lock()

    def names(self, asked: StaffNamesRequest) -> SignedNames:
        """Return the signed names that the requester may see. Raises Refused `staff.bad_question`, `identity.*`."""
        state, institution = self._chain.state, self._wallet.identity
        digest = asked.digest(self._chain_id, institution)
        self._require_signed(asked, digest, state)
        called = self._names.all()
        wanted = [one for one in dict.fromkeys(asked.practitioners) if one in called]
        known = self._who_acted(asked, state) if wanted else set()
        found = tuple(
            StaffName(one, called[one]) for one in wanted if one in known and self._works_here(one, state)
        )
        signing = self._wallet.signing
        return SignedNames(institution, found, signing.public, signing.sign(names_digest(digest, found)))

    def _require_signed(self, asked: StaffNamesRequest, digest: Digest, state: StateReader) -> None:
        now_ms = self._clock()
        if self._clock.apart_ms(asked.asked_ms) > CLOCK_MS_MAX:
            raise Refused(
                "staff.bad_question", f"asked at {asked.asked_ms} ms; this node's clock says {now_ms}"
            )
        problem = identity.key_standing(state, asked.asker, asked.key, now_ms)
        if problem is not None:
            raise Refused(problem, asked.asker.hex())
        if not verify(asked.key, digest, asked.signature):
            raise Refused("staff.bad_question", f"it is not signed by {asked.asker.hex()}")

    def _works_here(self, who: bytes, state: StateReader) -> bool:
        known = identity.IDENTITIES.get(state, who)
        own = self._wallet.identity
        return known is not None and known.kind == identity.PRACTITIONER and known.sponsor == own

    def _who_acted(self, asked: StaffNamesRequest, state: StateReader) -> set[bytes]:
        now_ms = self._clock()
        speaks_for = [
            one
            for one in dict.fromkeys(asked.patients)
            if representation.capacity_of(state, asked.asker, one, now_ms) is not None
        ]
        with self._lock:
            return {who for patient in speaks_for for who in self._on_records_of(patient)}

    def _on_records_of(self, patient: bytes) -> set[bytes]:
        acted = self._acted.pop(patient, None) or _Acted(Place(self._chain.base, EVENT_INDEX_LAST))
        self._acted[patient] = acted
        if len(self._acted) > REMEMBERED_MAX:
            self._acted.popitem(last=False)
        for _ in range(EVENTS_PER_QUESTION_MAX // EVENTS_PER_PAGE):
            page = self._chain.events_of(patient, acted.after, EVENTS_PER_PAGE)
            for place, event in page:
                acted.after = place
                if event.kind in _ACTED and event.subjects[0] == patient:
                    acted.who.update(event.subjects[1:])
            if len(page) < EVENTS_PER_PAGE:
                break
        self._read_own(patient, acted)
        return acted.who

    def _read_own(self, patient: bytes, acted: _Acted) -> None:
        log = self._readings
        while log is not None:
            try:
                lines = log.about(patient, acted.lines, LINES_PER_PAGE)
            except Refused:  # a damaged log has its own warning
                return
            acted.who.update(one.entry.reader for one in lines)
            acted.lines += len(lines)
            if len(lines) < LINES_PER_PAGE:
                return
