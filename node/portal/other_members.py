"""Limit another member and its staff to what concerns that member.

For example, Ada lets South read her general records. At North's portal listener, South sees the events that name South,
and the list of those records. It does not see that a clinic wrote a sensitive record, or who else read her chart.
The same filter of events applies to her guests, her relatives and readers from a partner network. North's own staff
see every patient's events, unless she has blocked them or North. They then also see the records that North wrote.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable, Sequence
from functools import cache, partial
from typing import Final, NamedTuple

import msgspec

from consilium.client.linking.blocks import Extent, blocked_extent
from consilium.client.linking.person import AccountGraph
from consilium.client.rpc.results import EventAt
from consilium.contracts.access import accounting, emergency
from consilium.contracts.access.consent import EVERYBODY
from consilium.contracts.access.decision import Question, decide
from consilium.contracts.access.facts import gather
from consilium.contracts.access.personal_denials import (
    NO_CHART,
    OVERRIDING_BASES,
    blocked_compartments,
    denials_naming,
)
from consilium.contracts.kernel import keys
from consilium.contracts.kernel.compartments import is_general
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.kernel.purposes import PURPOSES
from consilium.contracts.people import identity, licences, teams
from consilium.contracts.records import records
from consilium.contracts.writing import reasons
from consilium.ledger import codec
from consilium.ledger.execution import Event
from consilium.ledger.state import StateReader
from consilium.node.portal.chart_index import ChartIndex, decode_event
from consilium.node.rpc.api import NodeApi

NETWORK_EVENTS: Final = (
    *(
        "governance.",
        "rules.",
        "settings.changed",
        "quotas.changed",
        "research.changed",
        "sharing.rule_changed",
        "replication.changed",
    ),
    *("documents.", "custody.departure"),
)
"""The prefixes of the kinds of event that concern every member, and name no patient."""
CHART_EVENTS: Final = (
    *("records.anchored", "records.completed", "corrections.corrected", "erasure.carried_out"),
    *("writing.recorded", "writing.unfounded", "writing.confirmed", "writing.hidden"),
)
"""The kinds of event from which a client builds a patient's list of records."""
PERMISSION_EVENTS: Final = (
    "death.attested",
    "death.vetoed",
    "death.reversed",
    "lost_keys.",
    "representation.",
    "sharing.chosen",
)
"""The prefixes of the kinds of event, other than consents, after which a guest or a relative reloads an open chart."""
CHART_ENTRIES: Final = (
    *(keys.IDENTITY, keys.PATIENT, keys.ACCOUNT, keys.PREFERENCES, keys.DEATH, keys.ERASED_PATIENT),
    *(keys.ADDED_CUSTODIANS, keys.KEY_HISTORY, keys.SUSPENSION, keys.PROTECTION, keys.CHOICES),
)
"""The state entries that a client needs to read or write a chart."""
BLOCKED_PURPOSES: Final = ("TREAT", "HPAYMT")
CUSTODIAN_POSITIONS: Final = {"disclosure.attested": 1, "erasure.attested": 2}
"""Where an attestation names its custodian. A custodian attests for strangers too, so that subject does not count."""
COUNTERS: Final = {
    accounting.DECIDED.name: "first",
    accounting.RELEASED.name: "number",
    accounting.CONSULTED.name: "number",
    accounting.OPENED.name: "number",
}
"""The field in which an event numbers the entries of a patient's log. It tells how often others have read her chart."""


class Visitor(NamedTuple):
    """A member or its practitioner (`caller`), that member, and the node's time.

    A guest or a relative has no employer, so `member` repeats `caller`.
    """

    caller: bytes
    member: bytes
    time_ms: int
    is_invited: bool = False
    """Whether the caller is a guest, a relative or a reader from a partner network."""
    graph_of: Callable[[bytes], AccountGraph] | None = None
    """Returns the merges and links that the node's institution knows around an account."""
    is_own_staff: bool = False
    """Whether `member` is the node's own institution."""

    def has_emergency(self, state: StateReader, patient: bytes) -> bool:
        """Return whether the ledger gives the caller emergency access to a patient's records now."""
        if not any(emergency.glasses_between(state, patient, self.caller)):
            return False
        facts = gather(state, self.caller, patient, self.time_ms)
        question = Question(facts, NO_CHART, False, emergency.EMERGENCY_PURPOSE, self.time_ms)
        return decide(question).basis in OVERRIDING_BASES

    def other_block(self, state: StateReader, patient: bytes, purpose: str) -> Extent:
        """Return what the patient's other accounts deny to the caller, their team or their member.

        An emergency overrides those blocks, so it does not depend on the database that knows the accounts.
        """
        if self.graph_of is None or self.has_emergency(state, patient):
            return Extent.NONE
        if not (graph := self.graph_of(patient)).other_accounts(patient):
            return Extent.NONE
        return max(
            blocked_extent(party, graph, self.caller, purpose, patient, self.time_ms, state)
            for party in self.parties(state)
        )

    def parties(self, state: StateReader) -> set[bytes]:
        """Return the ids by which the ledger can name the caller. A team's founder chooses its id freely."""
        team_ids = set(teams.teams_of(state, self.caller)) - {EVERYBODY}
        return {
            self.caller,
            self.member,
            *(team for team in team_ids if not identity.IDENTITIES.get(state, team)),
        }

    def is_blocked(self, state: StateReader, patient: bytes) -> bool:
        """Return whether the patient denies any records to the caller, their team or their member by name."""
        return any(
            blocked_compartments(state, party, patient, purpose, self.time_ms, even_without_chart=True)
            for party in self.parties(state)
            for purpose in BLOCKED_PURPOSES
        ) or any(self.other_block(state, patient, purpose) for purpose in BLOCKED_PURPOSES)

    def is_fully_blocked(self, state: StateReader, patient: bytes) -> bool:
        """Return whether the patient has blocked the caller by name, and leaves them no records to read."""
        return bool(denials_naming(state, self.caller, patient)) and not self.compartments(state, patient)

    def blocking(self, patients: Iterable[bytes], state: StateReader) -> list[bytes]:
        """Return those of the patients who have blocked the caller."""
        return [patient for patient in patients if self.is_blocked(state, patient)]

    def own_compartments(self, state: StateReader, patient: bytes) -> set[bytes]:
        """Return the compartments in which the host's staff may read the host's own records, despite a block."""
        chart = records.PATIENTS.get(state, patient)
        if not self.is_own_staff or chart is None:
            return set()
        if self.caller == self.member:
            return set(chart.compartments)
        graph = self.graph_of(patient) if self.graph_of else AccountGraph()
        return {
            compartment
            for purpose in BLOCKED_PURPOSES
            for compartment in set(chart.compartments)
            - blocked_compartments(state, self.caller, patient, purpose, self.time_ms)
            if not blocked_extent(
                self.caller, graph, self.caller, purpose, patient, self.time_ms, state
            ).covers(is_sensitive=not is_general(state, compartment))
        }

    def compartments(self, state: StateReader, patient: bytes) -> set[bytes]:
        """Return the patient's compartments that the ledger would let the caller read for some purpose."""
        chart = records.PATIENTS.get(state, patient)
        question = partial(Question, gather(state, self.caller, patient, self.time_ms), time_ms=self.time_ms)
        return {
            compartment
            for compartment in (chart.compartments if chart else ())
            if any(
                decide(question(compartment, is_general(state, compartment), purpose)).allow
                and not self.other_block(state, patient, purpose).covers(
                    is_sensitive=not is_general(state, compartment)
                )
                for purpose in PURPOSES
            )
        }

    def is_involved(self, state: StateReader, patient: bytes) -> bool:
        """Return whether the caller may read some records, or has enrolled or treats the patient and is not blocked."""
        is_sponsor = identity.require(state, patient).sponsor == self.member
        has_tie = is_sponsor or gather(state, self.caller, patient, self.time_ms).relationships
        if (has_tie or self.is_own_staff) and not self.is_blocked(state, patient):
            return True
        has_records = has_tie or reasons.TIES.get(state, patient, self.member) is not None
        return bool(
            self.compartments(state, patient) or (has_records and self.own_compartments(state, patient))
        )

    def may_read_state(
        self, state: StateReader, key: bytes, ids: Sequence[bytes], patients: Sequence[bytes]
    ) -> bool:
        """Return whether the caller may read an entry that is not public. `ids` are the possible ids in its key."""
        names_caller = self.caller in ids or self.member in ids
        if key.startswith(keys.GLASSES_OF) and names_caller:
            return True
        # A clinician prepares an emergency before she has any access, and even if she is blocked.
        emergency_entries = CHART_ENTRIES if self.is_own_staff else keys.PREFERENCES
        if key.startswith(emergency_entries) and licences.LICENCES.get(state, self.caller) is not None:
            return True
        if self.is_own_staff and not self.blocking(patients, state):
            return True
        if not patients:
            return any(self.is_named_by(state, possible_id) for possible_id in ids)
        if key.startswith(keys.SEGMENT) and (record := records.RECORDS.get(state, ids[0])):
            is_own = record.author == self.member
            return record.compartment in self.compartments(state, patients[0]) or (
                is_own and record.compartment in self.own_compartments(state, patients[0])
            )
        if names_caller and not any(self.is_blocked(state, patient) for patient in patients):
            return True
        is_for_group = key.startswith(keys.GRANTS) and key[-ID_BYTES:] in {EVERYBODY, *self.parties(state)}
        is_needed = names_caller or is_for_group or key.startswith(CHART_ENTRIES)
        return is_needed and all(self.is_involved(state, patient) for patient in patients)

    def may_see_authors(self, state: StateReader, key: bytes, patient: bytes) -> bool:
        """Return whether the caller may read a compartment's replica holders or tombstones."""
        if self.is_own_staff and not self.is_blocked(state, patient):
            return True
        if key.startswith(keys.KEEPERS):
            return False
        compartment = key[1 : 1 + ID_BYTES]
        if is_general(state, compartment):
            return self.is_invited or self.is_involved(state, patient)
        return compartment in self.compartments(state, patient) | self.own_compartments(state, patient)

    def may_query(self, state: StateReader, subject: bytes | None, kinds: Collection[str] | None) -> bool:
        """Return whether the caller may ask for these events. `VisibleEvents` must still filter the result."""
        if subject is not None and _is_patient(state, subject):
            return self.is_involved(state, subject)
        is_about_network = kinds and all(kind.startswith(NETWORK_EVENTS) for kind in kinds)
        return bool(is_about_network) or self.is_own_staff or self.is_named_by(state, subject)

    def is_named_by(self, state: StateReader, subject: bytes | None) -> bool:
        """Return whether an id is one of the caller's, or belongs to a practitioner of a calling institution."""
        if subject is None or subject in self.parties(state):
            return subject is not None
        person = identity.IDENTITIES.get(state, subject)
        return person is not None and (person.kind, person.sponsor) == (identity.PRACTITIONER, self.caller)


class VisibleEvents:
    """Filters one query's events. It reads the newest state, because events precede the certified one."""

    def __init__(
        self,
        api: NodeApi,
        state: Callable[[], StateReader],
        subject: bytes | None,
        index_of: Callable[[bytes], ChartIndex],
    ) -> None:
        self._api, self._state, self._subject, self._index_of = api, state, subject, index_of
        self._index: ChartIndex | None = None

    async def filter(self, visitor: Visitor, page: Sequence[EventAt]) -> list[EventAt]:
        """Return the events that the visitor may see."""
        has_chart_events = any(row.event.kind in CHART_EVENTS for row in page)
        if has_chart_events and self._subject is not None and _is_patient(self._state(), self._subject):
            self._index = self._index or self._index_of(self._subject)
            await self._index.update(self._api)
        return await asyncio.to_thread(self._select, visitor, page)

    def _select(self, visitor: Visitor, page: Sequence[EventAt]) -> list[EventAt]:
        state = self._state()
        if self._subject is not None and visitor.has_emergency(state, self._subject):
            visitor = visitor._replace(graph_of=None)  # Her events can also name her representative.
        elif visitor.graph_of is not None:
            visitor = visitor._replace(graph_of=cache(visitor.graph_of))
        parties = visitor.parties(state)
        if self._subject is not None and visitor.is_named_by(state, self._subject):
            parties.add(self._subject)
        is_chart = self._subject is not None and self._index is not None
        readable = visitor.compartments(state, self._subject) if self._subject and is_chart else set()
        own_readable = visitor.own_compartments(state, self._subject) if self._subject and is_chart else set()
        is_fully_blocked = bool(
            visitor.is_invited and self._subject and visitor.is_fully_blocked(state, self._subject)
        )
        blocks = cache(lambda subject: _is_patient(state, subject) and visitor.is_blocked(state, subject))

        def is_visible(event: Event) -> bool:
            compartments = readable | own_readable if visitor.member in event.subjects else readable
            is_about_chart = compartments and event.kind in CHART_EVENTS
            if is_about_chart and self._index and self._index.concerns(event, compartments):
                return True
            if visitor.is_invited:  # A new denial must reach the reader, so that an open chart closes.
                if is_fully_blocked:
                    return visitor.caller in event.subjects or (
                        event.kind.startswith("consent.") and EVERYBODY in event.subjects
                    )
                names_reader = not {EVERYBODY, *parties}.isdisjoint(event.subjects)
                return names_reader or event.kind.startswith(PERMISSION_EVENTS)
            concerns_member = event.kind.startswith(NETWORK_EVENTS) or any(
                subject in parties and position != CUSTODIAN_POSITIONS.get(event.kind)
                for position, subject in enumerate(event.subjects)
            )
            return (concerns_member or visitor.is_own_staff) and not any(map(blocks, event.subjects))

        rows = [row for row in page if is_visible(row.event)]
        return rows if visitor.is_own_staff else list(map(_without_counter, rows))


def _without_counter(row: EventAt) -> EventAt:
    if (counter := COUNTERS.get(row.event.kind)) is None:
        return row
    body = msgspec.structs.replace(decode_event(row.event), **{counter: 0})
    return EventAt(row.cursor, msgspec.structs.replace(row.event, data=codec.encode(body)))


def patients_among(state: StateReader, ids: Iterable[bytes]) -> list[bytes]:
    """Return the ids that are patients' accounts."""
    return [possible_id for possible_id in ids if _is_patient(state, possible_id)]


def _is_patient(state: StateReader, subject: bytes) -> bool:
    stored_identity = identity.IDENTITIES.get(state, subject)
    return stored_identity is not None and stored_identity.kind == identity.PATIENT
