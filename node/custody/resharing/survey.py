"""Find what needs repair: scan the state after a start or a change of membership, and follow the events in between."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import msgspec

from consilium.contracts.access import consent
from consilium.contracts.custody import placement, resharing
from consilium.contracts.kernel import keys
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.network import ballot, roles, rules
from consilium.contracts.people import departures, identity
from consilium.contracts.records import records, sharings
from consilium.contracts.records.keepers import KEEPERS
from consilium.ledger import codec
from consilium.ledger.execution import EVENT_BYTES_MAX, Event
from consilium.node.custody.resharing.backlog import Backlog, Task
from consilium.node.custody.resharing.handover import Handover
from consilium.node.custody.resharing.holder import LedgerView, Place, ShareHolder
from consilium.runtime.clock import monotonic_s
from consilium.storage.chain import ChainStore
from consilium.storage.events import EVENT_INDEX_LAST, Place as Cursor

EVENTS_PAGE: Final = 4_000
STATE_PAGE: Final = 2_000
RESCAN_S: Final = 24 * 3600.0
"""The interval of routine scans, which find a share that was damaged on disk."""
RESCAN_SET_ASIDE_S: Final = 600.0
"""The interval between state scans while some repairs have been dropped from a full backlog."""
TURN_S: Final = 15.0
"""How long each custodian waits for the previous one to coordinate a change of custodians, so that usually only one
does.
"""
DELIVERY_S: Final = 2.0
"""How long a client has to deliver a consent's conditions, or a wallet's shares, to all custodians."""

_MEMBERSHIP: Final = (departures.CHANGED.name, roles.ROLES_CHANGED.name, identity.STATUS_CHANGED.name)
_FOLLOWED: Final = (
    *_MEMBERSHIP,
    ballot.VALIDATOR_CHANGED.name,
    consent.GRANTED.name,
    records.ANCHORED.name,
    records.EPOCH_BEGUN.name,
    records.OPENED.name,
    sharings.RESHARED.name,
)

# This skips the canonical encoding check, because this node wrote the data and checksums protect it.
_anchored_decoder: Final = msgspec.msgpack.Decoder(records.Anchored)


class Survey:
    """Searches the ledger for needed repairs and adds them to the backlog. Methods block.

    A new epoch is ignored for `delay_ms`, while its shares are delivered.
    """

    def __init__(
        self, chain: ChainStore, holder: ShareHolder, handover: Handover, backlog: Backlog, delay_ms: int
    ) -> None:
        self._chain = chain
        self._holder = holder
        self._handover = handover
        self._backlog = backlog
        self._delay_ms = delay_ms
        self._cursor: Cursor | None = None
        self._scan_cursor: bytes | None = b""
        """The key hash that the scan has reached, or None between scans."""
        self._scan_again = False
        self._scan_ended_s = 0.0
        self._set_aside_at_scan_start = 0
        self._circumstances: object = None
        self._reshared: dict[bytes, bool] = {}
        """For each compartment with a new record on the current page, whether its epoch has been re-shared."""
        self.height = 0
        """The height up to which the events have been examined."""
        self.is_in_force = False
        """Whether the network's rules allow re-sharing."""

    @property
    def is_scanning(self) -> bool:
        """Whether the backlog may still be incomplete."""
        return self._scan_cursor is not None or self._scan_again

    def rescan(self) -> None:
        """Scan the whole state again, after the current scan."""
        self._scan_again = self._scan_cursor != b""

    def step(self) -> bool:
        """Examine one page of events and one of state. Return whether more can be examined at once."""
        height = self._chain.tip.height
        if self._cursor is None:
            self._cursor = Cursor(height, EVENT_INDEX_LAST)
        page, next_cursor = self._chain.events_of_kinds(self._cursor, EVENTS_PAGE, _FOLLOWED)
        view = self._holder.view()
        self._notice_changes(view)
        self._reshared.clear()
        for event in page:
            self._examine_event(event, view)
        is_behind, self._cursor = next_cursor != self._cursor, next_cursor
        if not is_behind:
            self.height = height
        if self._scan_cursor is not None and not self._backlog.is_full:
            self._scan_page(self._scan_cursor, view)
        return is_behind or (self.is_scanning and not self._backlog.is_full)

    def examine_epoch(self, epoch_id: Place, view: LedgerView) -> records.Epoch | None:
        """Update an epoch's entry in the backlog, and return the epoch if it needs a re-sharing."""
        institution, backlog = self._holder.institution, self._backlog
        epoch = resharing.live_epoch(
            view.state, *epoch_id
        )  # It is read first, in case a block moves it meanwhile.
        if institution in sharings.former_custodians(view.state, *epoch_id) and self._holder.has_old_share(
            epoch_id
        ):
            backlog.retired.add(epoch_id)
        is_missing = is_moving = False
        if epoch is not None:
            key = self._holder.registered_key(view.state)
            is_missing = institution in epoch.custodians and not self._holder.holds(epoch_id, epoch, key)
            is_moving = self.is_in_force and _moves_with(institution, epoch, view.network)
        if epoch is None or not (is_missing or is_moving):
            backlog.epochs.pop(epoch_id, None)
            return None
        task = backlog.epochs.get(epoch_id)
        if task is None:
            wait_s = max(0, epoch.begun_ms + self._delay_ms - view.time_ms) / 1000
            wait_s += 0 if is_missing else TURN_S * _turn(institution, epoch, view.network)
            task = backlog.epochs[epoch_id] = _task(wait_s)
        task.is_missing, task.is_moving = is_missing, is_moving
        task.has_records = KEEPERS.get(view.state, epoch_id[0], records.epoch_bytes(epoch_id[1])) is not None
        return epoch

    def _notice_changes(self, view: LedgerView) -> None:
        self.is_in_force = rules.shared_version(view.state, view.time_ms) >= rules.CUSTODY_VERSION_MIN
        network, key = view.network, self._holder.registered_key(view.state).public
        circumstances = (self.is_in_force, network.members, network.operators, network.factor, key)
        interval_s = RESCAN_SET_ASIDE_S if self._backlog.set_aside else RESCAN_S
        is_due = self._scan_cursor is None and monotonic_s() > self._scan_ended_s + interval_s
        if is_due or circumstances != self._circumstances:
            self.rescan()
        self._circumstances = circumstances
        if self._scan_cursor is None and self._scan_again:
            self._scan_cursor, self._scan_again, self._set_aside_at_scan_start = (
                b"",
                False,
                self._backlog.set_aside,
            )

    def _scan_page(self, cursor: bytes, view: LedgerView) -> None:
        rows = list(self._chain.state_rows(cursor, STATE_PAGE))
        for _, key, _ in rows:
            key_prefix, identifier = key[:1], key[1:]
            if key_prefix == keys.EPOCH:
                self.examine_epoch(
                    (identifier[:ID_BYTES], int.from_bytes(identifier[ID_BYTES:], "big")), view
                )
            elif key_prefix == keys.RECORD and self.is_in_force:
                self._examine_record(identifier, view)
            elif key_prefix == keys.CONSENT:
                self._examine_consent(identifier, view, 0.0)
            elif key_prefix == keys.RETIRED:
                self._examine_removal(identifier, view)
        if len(rows) == STATE_PAGE:
            self._scan_cursor = rows[-1][0]
            return
        self._backlog.set_aside -= self._set_aside_at_scan_start
        self._scan_cursor, self._scan_ended_s, self._set_aside_at_scan_start = None, monotonic_s(), 0

    def _examine_event(self, event: Event, view: LedgerView) -> None:
        if event.kind == records.ANCHORED.name:
            self._examine_anchor(_anchored_decoder.decode(event.data), view)
        elif event.kind in _MEMBERSHIP:
            subject_identity = identity.IDENTITIES.get(view.state, event.subjects[0])
            if subject_identity is not None and subject_identity.kind == identity.INSTITUTION:
                self.rescan()
        elif event.kind == ballot.VALIDATOR_CHANGED.name:
            self._examine_removal(
                codec.decode(event.data, ballot.ValidatorChanged, EVENT_BYTES_MAX).key, view
            )
        elif self._backlog.is_full:
            self.rescan()
        elif event.kind == consent.GRANTED.name:
            grant = codec.decode(event.data, consent.GrantConsent, EVENT_BYTES_MAX)
            self._examine_consent(grant.consent, view, DELIVERY_S)
        elif event.kind == records.OPENED.name:
            for compartment in codec.decode(
                event.data, records.PatientCompartments, EVENT_BYTES_MAX
            ).compartments:
                self.examine_epoch((compartment, 0), view)
        elif event.kind == records.EPOCH_BEGUN.name:
            epoch_event = codec.decode(event.data, records.EpochBegun, EVENT_BYTES_MAX)
            self.examine_epoch((epoch_event.compartment, epoch_event.epoch), view)
            self._examine_patient(event.subjects[0], epoch_event.compartment, view)
        else:
            reshare_event = codec.decode(event.data, sharings.Reshared, EVENT_BYTES_MAX)
            self._backlog.epochs.pop((reshare_event.compartment, reshare_event.epoch), None)
            self.examine_epoch((reshare_event.compartment, reshare_event.epoch), view)
            if self._holder.institution in reshare_event.added:
                self._examine_patient(event.subjects[0], reshare_event.compartment, view)

    def _examine_anchor(self, anchor_event: records.Anchored, view: LedgerView) -> None:
        """Examine a new record, whose writer may have encrypted its header before the last re-sharing."""
        is_reshared = self._reshared.get(anchor_event.compartment)
        if is_reshared is None:
            is_reshared = self._reshared[anchor_event.compartment] = self._note_use(
                anchor_event.compartment, view
            )
        if is_reshared and self._backlog.is_full:
            self.rescan()
        elif is_reshared:
            self._examine_record(anchor_event.record, view)

    def _note_use(self, compartment_id: bytes, view: LedgerView) -> bool:
        """Note that a compartment's current epoch has records, and return whether it has been re-shared."""
        compartment = records.COMPARTMENTS.get(view.state, compartment_id)
        if compartment is None:
            return False
        task = self._backlog.epochs.get((compartment_id, compartment.epoch))
        if task is not None and task.is_unused:
            task.due_s = monotonic_s()
        if task is not None:
            task.has_records = True
        return bool(sharings.generation(view.state, compartment_id, compartment.epoch))

    def _examine_patient(self, patient: bytes, compartment: bytes, view: LedgerView) -> None:
        """Examine a patient's consents, and the records of one compartment."""
        if self._chain.events_base:  # The events before the snapshot are not available.
            self.rescan()
            return
        for event in self._events_of(patient):
            if event.kind == consent.GRANTED.name:
                grant = codec.decode(event.data, consent.GrantConsent, EVENT_BYTES_MAX)
                self._examine_consent(grant.consent, view, 0.0)
            elif event.kind == records.ANCHORED.name and compartment in event.data:
                self._examine_record(codec.decode(event.data, records.Anchored, EVENT_BYTES_MAX).record, view)

    def _events_of(self, patient: bytes) -> Iterator[Event]:
        cursor = Cursor(-1, -1)
        while page := self._chain.events_of(patient, cursor, EVENTS_PAGE):
            cursor = page[-1][0]
            yield from (event for _, event in page)

    def _examine_record(self, record_id: bytes, view: LedgerView) -> None:
        if record_id not in self._backlog.header_keys and self._handover.lacks_header_key(
            view.state, record_id
        ):
            self._backlog.header_keys[record_id] = _task(0.0)

    def _examine_consent(self, consent_id: bytes, view: LedgerView, wait_s: float) -> None:
        is_known = consent_id in self._backlog.conditions
        if not is_known and self._handover.lacks_conditions(view.state, consent_id, view.time_ms):
            self._backlog.conditions[consent_id] = _task(wait_s)

    def _examine_removal(self, key: bytes, view: LedgerView) -> None:
        if self.is_in_force and resharing.is_unnoted_removal(view.state, key, view.network):
            self._backlog.removals.add(key)


def _task(wait_s: float) -> Task:
    due_s = monotonic_s() + wait_s
    return Task(since_s=due_s, due_s=due_s)


def _moves_with(institution: bytes, epoch: records.Epoch, network: placement.Membership) -> bool:
    """Return whether the epoch's custodians or threshold must change, and the institution is one of its current or
    future custodians.
    """
    target_placement = placement.target(epoch, network)
    if target_placement == placement.current(epoch):
        return False
    has_coordinator = any(custodian in network.operators for custodian in epoch.custodians)
    return institution in epoch.custodians or (has_coordinator and institution in target_placement.custodians)


def _turn(institution: bytes, epoch: records.Epoch, network: placement.Membership) -> int:
    """Return how many other custodians try to coordinate the epoch's re-sharing before this institution does."""
    active_custodians = [custodian for custodian in epoch.custodians if custodian in network.operators]
    coordinator_order = sorted(active_custodians, key=lambda custodian: not network.remains(custodian))
    return coordinator_order.index(institution) if institution in coordinator_order else 0
