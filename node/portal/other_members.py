"""Limit another member and its staff to what concerns that member.

For example, Ada lets South read her general records. At North's portal listener, South sees the events that name South,
and the list of those records. It does not see that a clinic wrote a sensitive record, or who else read her chart.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from functools import cache, partial
from typing import Any, Final, NamedTuple

from consilium.client.rpc.results import EventAt
from consilium.client.rpc.values import BEFORE_ALL
from consilium.contracts.access.consent import EVERYBODY
from consilium.contracts.access.decision import Question, decide
from consilium.contracts.access.facts import gather
from consilium.contracts.access.personal_denials import blocked_compartments
from consilium.contracts.kernel import keys
from consilium.contracts.kernel.compartments import is_general
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.kernel.purposes import PURPOSES
from consilium.contracts.people import identity, licences, teams
from consilium.contracts.records import records
from consilium.contracts.registry import default_registry
from consilium.contracts.writing import corrections
from consilium.ledger import codec
from consilium.ledger.execution import EVENT_BYTES_MAX, Event
from consilium.ledger.state import StateReader
from consilium.node.rpc.api import NodeApi

NETWORK_EVENTS: Final = (
    *(
        "governance.",
        "rules.",
        "settings.changed",
        "quotas.changed",
        "research.changed",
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
CHART_ENTRIES: Final = (
    *(keys.PATIENT, keys.ACCOUNT, keys.PREFERENCES, keys.DEATH, keys.ERASED_PATIENT),
    *(keys.KEEPERS, keys.ADDED_CUSTODIANS, keys.KEY_HISTORY, keys.SUSPENSION, keys.PROTECTION),
)
"""The state entries that a client needs to read or write a chart."""
BLOCKED_PURPOSES: Final = ("TREAT", "HPAYMT")
ANCHORS_PER_PAGE: Final = 1_000
_EVENT_KINDS: Final = default_registry().events


class Visitor(NamedTuple):
    """Another member or its practitioner (`caller`), that member, and the node's time."""

    caller: bytes
    member: bytes
    time_ms: int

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
        )

    def compartments(self, state: StateReader, patient: bytes) -> set[bytes]:
        """Return the patient's compartments that the ledger would let the caller read for some purpose."""
        chart = records.PATIENTS.get(state, patient)
        question = partial(Question, gather(state, self.caller, patient, self.time_ms), time_ms=self.time_ms)
        return {
            compartment
            for compartment in (chart.compartments if chart else ())
            if any(
                decide(question(compartment, is_general(state, compartment), purpose)).allow
                for purpose in PURPOSES
            )
        }

    def is_involved(self, state: StateReader, patient: bytes) -> bool:
        """Return whether the caller may read some records, or has enrolled or treats the patient and is not blocked."""
        is_sponsor = identity.require(state, patient).sponsor == self.member
        has_tie = is_sponsor or gather(state, self.caller, patient, self.time_ms).relationships
        return bool((has_tie and not self.is_blocked(state, patient)) or self.compartments(state, patient))

    def may_read_state(
        self, state: StateReader, key: bytes, ids: Sequence[bytes], patients: Sequence[bytes]
    ) -> bool:
        """Return whether the caller may read an entry that is not public. `ids` are the possible ids in its key."""
        names_caller = self.caller in ids or self.member in ids
        if not patients or key.startswith(keys.GLASSES_OF):
            return names_caller
        if key.startswith(keys.PREFERENCES) and licences.LICENCES.get(state, self.caller) is not None:
            return (
                True  # Before an emergency, a clinician checks whether the patient refuses emergency access.
            )
        if key.startswith(keys.SEGMENT) and (record := records.RECORDS.get(state, ids[0])):
            return record.compartment in self.compartments(state, patients[0])
        if names_caller and not any(self.is_blocked(state, patient) for patient in patients):
            return True
        is_for_group = key.startswith(keys.GRANTS) and key[-ID_BYTES:] in {EVERYBODY, *self.parties(state)}
        is_needed = names_caller or is_for_group or key.startswith(CHART_ENTRIES)
        return is_needed and all(self.is_involved(state, patient) for patient in patients)

    def may_query(self, state: StateReader, subject: bytes | None, kinds: Collection[str] | None) -> bool:
        """Return whether the caller may ask for these events. `VisibleEvents` must still filter the result."""
        if subject is not None and _is_patient(state, subject):
            return self.is_involved(state, subject)
        is_about_network = kinds and all(kind.startswith(NETWORK_EVENTS) for kind in kinds)
        return bool(is_about_network) or subject in self.parties(state)


class VisibleEvents:
    """Filters one query's events. It reads the newest state, because events precede the certified one."""

    def __init__(self, api: NodeApi, state: Callable[[], StateReader], subject: bytes | None) -> None:
        self._api, self._state, self._subject = api, state, subject
        self._indexed_until = BEFORE_ALL
        self._compartments: dict[bytes, set[bytes]] = defaultdict(set)
        """The compartments whose readers see a record or an author's bundle. Only events link a bundle to them."""

    async def filter(self, visitor: Visitor, page: Sequence[EventAt]) -> list[EventAt]:
        """Return the events that the visitor may see."""
        if self._subject is not None and _is_patient(self._state(), self._subject):
            kinds = frozenset({records.ANCHORED.name})
            while anchors := await self._api.events(
                self._indexed_until, ANCHORS_PER_PAGE, kinds, self._subject
            ):
                await asyncio.to_thread(self._index, anchors)
        return await asyncio.to_thread(self._select, visitor, page)

    def _index(self, anchors: Sequence[EventAt]) -> None:
        for row in anchors:
            anchor = codec.decode(row.event.data, records.Anchored, EVENT_BYTES_MAX)
            # The readers of an earlier version see its correction, or they would take that version as current.
            versions = corrections.versions_of(self._state(), anchor.record)
            compartments = {anchor.compartment}.union(*(self._compartments[version] for version in versions))
            self._compartments[anchor.record] = compartments
            self._compartments[row.event.subjects[1] + anchor.bundle] |= compartments
            self._indexed_until = row.cursor

    def _select(self, visitor: Visitor, page: Sequence[EventAt]) -> list[EventAt]:
        state = self._state()
        parties = visitor.parties(state)
        readable = visitor.compartments(state, self._subject) if self._subject else set()
        blocks = cache(lambda subject: _is_patient(state, subject) and visitor.is_blocked(state, subject))

        def is_visible(event: Event) -> bool:
            if readable and event.kind in CHART_EVENTS and self._concerns(event, readable):
                return True
            concerns_member = event.kind.startswith(NETWORK_EVENTS) or not parties.isdisjoint(event.subjects)
            return concerns_member and not any(map(blocks, event.subjects))

        return [row for row in page if is_visible(row.event)]

    def _concerns(self, event: Event, compartments: set[bytes]) -> bool:
        body: Any = codec.decode(event.data, _EVENT_KINDS[event.kind].data, EVENT_BYTES_MAX)
        if hasattr(body, "record"):
            index_keys = [body.record, getattr(body, "outdated", body.record)]
        elif hasattr(body, "bundle"):
            index_keys = [(getattr(body, "author", None) or event.subjects[:2][-1]) + body.bundle]
        elif not (index_keys := body.records):  # The erasure covers a compartment or the whole chart.
            return body.compartment is None or body.compartment in compartments
        return any(compartments & self._compartments[key] for key in index_keys)


def _is_patient(state: StateReader, subject: bytes) -> bool:
    stored_identity = identity.IDENTITIES.get(state, subject)
    return stored_identity is not None and stored_identity.kind == identity.PATIENT
