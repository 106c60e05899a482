"""Validate a batch and split it by patient.

Unlike a file import, there is no partial mode: one invalid resource rejects the whole batch.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterable, Mapping, Set
from contextlib import closing
from dataclasses import dataclass, field, replace
from typing import Final

from consilium.ingest.queue.api import IngestionBatch
from consilium.ingest.queue.contents import Item, Person, QueueHasher, Share, decode_person, encode
from consilium.ingest.queue.inbox import Inbox, QueuedPatient, ReferenceMapping, Row
from consilium.ingest.queue.patients import PatientResolver, ResolvedPatient, address, as_referenced
from consilium.ingest.readers import reference_names as names
from consilium.ingest.readers.charts import Assembly, Chart, GroupingResult
from consilium.ingest.readers.reader import Resource
from consilium.ingest.readers.resource_checks import ValidatedResource, check
from consilium.ingest.readers.spool import Spool
from consilium.ingest.validation.problems import Problem, refuse, shown
from consilium.ledger.errors import Refused

AT_HAND_MAX: Final = 100
CHANGES_MAX: Final = 20_000
"""The maximum number of changes in a batch."""

_PLAIN_PATIENT: Final = re.compile(r"Patient/[A-Za-z0-9.-]{1,64}")


@dataclass(slots=True)
class _Shares:
    """Accumulates each patient's items and each change's record id."""

    records: list[bytes | None]
    people: dict[bytes, ResolvedPatient] = field(default_factory=dict)
    items: dict[bytes, list[tuple[int, Item]]] = field(default_factory=dict)
    names: list[ReferenceMapping] = field(default_factory=list)

    def add(self, whose: ResolvedPatient, place: int, item: Item) -> None:
        """Add an item for the change at index `place`."""
        self.people[whose.identity] = whose
        self.items.setdefault(whose.identity, []).append((place, item))


class BatchSplitter:
    """Validates batches and converts them to queue rows."""

    def __init__(self, people: PatientResolver, inbox: Inbox, hasher: QueueHasher) -> None:
        self._hasher = hasher
        self._people = people
        self._inbox = inbox

    def sort_at_hand(self, delivery: IngestionBatch) -> Row | None:
        """Split a small batch of new records for known patients, using only local data. Blocks on disk I/O.

        This is the fast path for most batches. It returns None if `sort` is needed.
        """
        if len(delivery.changes) > AT_HAND_MAX or any(
            one.resource is None or one.patient for one in delivery.changes
        ):
            return None
        checked = _checked(delivery)
        about = {name for one in checked.values() for name in one.about}
        known = self._people.at_hand(delivery.source, about)
        if any(one.kind == "Patient" for one in checked.values()) or not about or known.keys() != about:
            return None
        shares = _Shares([None] * len(delivery.changes))
        name, whose = next(iter(known.items()))
        if _are_plainly_about(checked.values(), name):
            for number, one in checked.items():
                self._add(delivery, number, one, whose, shares)
            return self._row(delivery, shares)
        assembly = _Assembled(checked, delivery.source, known)
        with closing(assembly.spool):
            for chart in assembly.settle().charts:
                if chart.person is None or not chart.person.places:
                    return None
                whose = assembly.beside[chart.person.places[0]]
                for place in chart.places:
                    if place in assembly.changes:
                        self._take(delivery, assembly, place, whose, shares)
        return self._row(delivery, shares)

    async def sort(self, delivery: IngestionBatch) -> Row:
        """Validate and split a batch. Raises Refused `bundle.*`, and as `People`."""
        changes = delivery.changes
        if not 1 <= len(changes) <= CHANGES_MAX:
            raise Refused("bundle.oversized", f"{len(changes)} changes; a batch must have 1 to {CHANGES_MAX}")
        checked = await asyncio.to_thread(_checked, delivery)
        shares = _Shares([None] * len(changes))
        placed = {place: one for place, one in checked.items() if changes[place].patient and not one.about}
        if grouped := {place: one for place, one in checked.items() if place not in placed}:
            await self._sort(delivery, grouped, shares)
        await self._place(delivery, placed, shares)
        await self._gone(delivery, shares)
        return await asyncio.to_thread(self._row, delivery, shares)

    async def _sort(
        self, delivery: IngestionBatch, checked: Mapping[int, ValidatedResource], shares: _Shares
    ) -> None:
        source = delivery.source
        own = {name for one in checked.values() if one.kind == "Patient" for name in _called(one)}
        about = {name for one in checked.values() if one.kind != "Patient" for name in one.about}
        known = await self._people.called(source, own | about)
        _require_known(checked, own | known.keys())
        assembly = _Assembled(checked, source, {name: one for name, one in known.items() if name not in own})
        with closing(assembly.spool):
            found = await asyncio.to_thread(assembly.settle)
            for chart in found.charts:
                whose = await self._whose(delivery, chart, assembly, known)
                for place in chart.places:
                    if place in assembly.changes:
                        self._take(delivery, assembly, place, whose, shares)

    async def _whose(
        self,
        delivery: IngestionBatch,
        chart: Chart,
        assembly: _Assembled,
        known: Mapping[str, ResolvedPatient],
    ) -> ResolvedPatient:
        person = chart.person
        if person is None and not chart.called:
            raise Refused("bundle.no_patient", "it does not reference a patient")
        if person is None or not person.places:
            raise Refused("receiving.unknown_patient", chart.called)
        before = next((known[name] for name in sorted(person.names) if name in known), None)
        came = [place for place in person.places if place in assembly.changes]
        if not came:
            return assembly.beside[person.places[0]]
        kept = assembly.spool.get(came[-1])
        marks = [self._people.mark(delivery.source, name) for name in person.names]
        return await self._people.met(Person(kept.raw, kept.full_url), before, marks, delivery.choice)

    def _take(
        self,
        delivery: IngestionBatch,
        assembly: _Assembled,
        place: int,
        whose: ResolvedPatient,
        shares: _Shares,
    ) -> None:
        number = assembly.changes[place]
        self._add(delivery, number, assembly.checked[number], whose, shares)

    def _add(
        self,
        delivery: IngestionBatch,
        number: int,
        one: ValidatedResource,
        whose: ResolvedPatient,
        shares: _Shares,
    ) -> None:
        change = delivery.changes[number]
        # A shared resource becomes a separate record in each chart.
        is_first = shares.records[number] is None
        record = (change.record if is_first else None) or self._hasher.record(
            delivery.key, number, whose.identity
        )
        item = Item(
            record,
            one.kind,
            one.resource.raw,
            one.resource.full_url,
            one.id,
            change.condition,
            version=change.version,
        )
        shares.add(whose, number, item)
        if is_first:
            shares.records[number] = record
            name = self._people.mark(delivery.source, change.reference) if change.reference else None
            shares.names.append(ReferenceMapping(name, whose.identity, record))

    async def _place(
        self, delivery: IngestionBatch, placed: Mapping[int, ValidatedResource], shares: _Shares
    ) -> None:
        """Add each resource without a subject to the patient whom its change names."""
        people = (
            await self._people.called(delivery.source, {delivery.changes[place].patient for place in placed})
            if placed
            else {}
        )
        for place, one in placed.items():
            change = delivery.changes[place]
            if (whose := people.get(change.patient)) is None:
                raise Refused("receiving.unknown_patient", change.patient)
            record = change.record or self._hasher.record(delivery.key, place, whose.identity)
            item = Item(
                record,
                one.kind,
                one.resource.raw,
                one.resource.full_url,
                one.id,
                change.condition,
                version=change.version,
            )
            shares.add(shares.people.get(whose.identity, whose), place, item)
            shares.records[place] = record
            name = self._people.mark(delivery.source, change.reference) if change.reference else None
            shares.names.append(ReferenceMapping(name, whose.identity, record))

    async def _gone(self, delivery: IngestionBatch, shares: _Shares) -> None:
        """Add each deletion to its patient's items. If the patient is unknown, there is nothing to delete."""
        gone = {place: one for place, one in enumerate(delivery.changes) if one.resource is None}
        if not gone:
            return
        marks = {place: self._people.mark(delivery.source, one.reference) for place, one in gone.items()}
        found = await asyncio.to_thread(self._inbox.called, marks.values())
        people = await self._named_patients(delivery.source, {one.patient for one in gone.values()}, shares)
        for place, change in gone.items():
            whose, record = people.get(change.patient), b""
            if marks[place] in found:
                known, named = found[marks[place]]
                if whose is None and known.resource:  # Without the resource, the patient is already erased.
                    whose = ResolvedPatient(known.identity, decode_person(known.resource))
                record = named if whose is not None and whose.identity == known.identity else b""
            if whose is None:
                continue
            record = (change.condition.record if change.condition else b"") or record
            *_, kind, identifier = f"/{change.reference}".split("/")
            url = address(delivery.source, change.reference) if change.reference else None
            item = Item(
                record, kind, None, url, identifier, change.condition, change.is_error, change.version
            )
            shares.add(shares.people.get(whose.identity, whose), place, item)
            shares.records[place] = record or None

    async def _named_patients(
        self, source: str, named: Set[str], shares: _Shares
    ) -> dict[str, ResolvedPatient]:
        """Resolve the patient references of deletions, also to Patients in the same batch. Erased ones are omitted."""
        in_batch = {one.mark: one.person for one in shares.names}
        people: dict[str, ResolvedPatient] = {}
        for name in named - {""}:
            if (identity := in_batch.get(self._people.mark(source, name))) is not None:
                people[name] = shares.people[identity]
                continue
            try:
                people |= await self._people.called(source, [name])
            except Refused as refusal:
                if refusal.code != "erasure.erased":
                    raise
        return people

    def _row(self, delivery: IngestionBatch, shares: _Shares) -> Row:
        recorder = b"" if delivery.recorder is None else delivery.recorder.identity
        kept = []
        for identity, items in shares.items.items():
            person = shares.people[identity].person
            ordered = [item for _, item in sorted(items, key=lambda one: one[0])]
            share = Share(delivery.source, person.raw, person.full_url, ordered, recorder, delivery.is_retry)
            kept.append((identity, encode(share)))
        people = [QueuedPatient(one.identity, encode(one.person)) for one in shares.people.values()]
        return Row(delivery.key, shares.records, kept, people, shares.names, has_session=bool(recorder))


class _Assembled:
    """A batch's resources together with the Patients that its source sent earlier."""

    def __init__(
        self, checked: Mapping[int, ValidatedResource], source: str, known: Mapping[str, ResolvedPatient]
    ) -> None:
        self.spool = Spool()
        self.checked = checked
        self.changes: dict[int, int] = {}
        """Maps each spool position to its change's index."""
        self.beside: dict[int, ResolvedPatient] = {}
        self._known = {as_referenced(whose, source, name): whose for name, whose in known.items()}

    def settle(self) -> GroupingResult:
        """Group the resources by patient. Raises Refused `bundle.*` if any cannot be assigned."""
        assembly = Assembly(self.spool)
        for person, whose in self._known.items():
            self.beside[self.spool.end] = whose
            assembly.add(Resource(person.raw, "Patient", person.full_url))
        for number, one in self.checked.items():
            self.changes[self.spool.end] = number
            assembly.add(replace(one.resource, checked=one))
        found = assembly.settle()
        if found.left_out:
            raise refuse(found.left_out.listed)
        return found


def _checked(delivery: IngestionBatch) -> dict[int, ValidatedResource]:
    """Validate a batch's resources and return them by index. Raises Refused `bundle.*` with all problems."""
    checked: dict[int, ValidatedResource] = {}
    problems: list[Problem] = []
    for number, change in enumerate(delivery.changes):
        if change.resource is None:
            continue
        place = f"entry[{number}]" if len(delivery.changes) > 1 else ""
        url = address(delivery.source, change.reference) if change.reference else None
        resource, earlier = Resource(change.resource, place, url, condition=change.condition), change.checked
        if earlier is not None and not earlier.faults and earlier.resource.raw == resource.raw:
            one = replace(earlier, resource=resource)
        else:
            one = check(resource)
        problems += one.faults
        checked[number] = one
    if problems:
        raise refuse(problems)
    return checked


def _are_plainly_about(checked: Iterable[ValidatedResource], name: str) -> bool:
    """Return whether all resources have the same relative reference as their only patient, and need no grouping."""
    return _PLAIN_PATIENT.fullmatch(name) is not None and all(
        one.about == (name,) and not one.open and name not in _called(one) for one in checked
    )


def _require_known(checked: Mapping[int, ValidatedResource], known: Set[str]) -> None:
    """Raise Refused `receiving.unknown_patient` if a record references a patient who was never received."""
    tails = {names.tail(one) for one in known}
    problems = [
        Problem("receiving.unknown_patient", "", f"is about {shown(name)}", place=one.resource.place)
        for one in checked.values()
        for name in one.about
        if not (name in known or names.is_urn(name) or name.startswith("?") or names.tail(name) in tails)
    ]
    if problems:
        raise refuse(problems)


def _called(one: ValidatedResource) -> set[str]:
    """Return the names by which other resources may reference this one."""
    found = set() if one.id is None else {f"{one.kind}/{one.id}"}
    if one.resource.full_url is not None:
        found.add(names.normalise_reference(one.resource.full_url))
    if one.kind == "Patient":
        said = one.value.get("identifier") or ()
        found.update(f"?{each.get('system') or ''}|{each['value']}" for each in said if "value" in each)
    return found
