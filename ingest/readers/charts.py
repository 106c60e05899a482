"""Whose record is whose: the resources of a document, told apart by patient.

A resource that says whom it is about belongs to that patient. What says nothing, a drug, a doctor, a visit's place,
goes with whatever refers to it, and what tells about records (`Provenance`) goes with these: each chart gets its own
copy. Where a document has one patient, all of it is theirs.

An export of many files has the patient in one and the results in another. So what has no Patient beside it is looked
for among the other files of its folder: `delivery.py` gathers these in one `Assembly`.
"""

from __future__ import annotations

from array import array
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from consilium.ingest.readers import reference_names
from consilium.ingest.readers.patients import Directory, Person, person_of
from consilium.ingest.readers.reader import Document, Resource
from consilium.ingest.readers.resource_checks import Checked, Open, check, may_not
from consilium.ingest.readers.shared_resources import Loose, is_somebodys, share
from consilium.ingest.readers.spool import Kept, Spool
from consilium.ingest.validation.problems import Problem, Problems, shown
from consilium.ledger.errors import Refused

RESOURCES_MAX: Final = 4_000_000
"""Of one run: the places of each stay in memory."""
PATIENTS_MAX: Final = 100_000
"""Of one run: what each is called stays in memory, about a kilobyte."""

LOOSE_MAX: Final = 500_000
"""Of one run, resources that do not say whom they are about: what they refer to stays in memory."""
_GROUP: Final = "Group"

About = tuple[str, ...]
Owner = int | str
"""A patient by number, or how records call one who is not there."""


@dataclass(slots=True)
class Chart:
    """The records of one patient, by their places in the spool. Without a `person`, somebody must say whose it is;
    `called` is how the records name them."""

    person: Person | None
    called: str
    places: array[int]

    @property
    def says_who(self) -> bool:
        """Whether the records come with what names their patient."""
        return self.person is not None and bool(self.person.places or self.person.left_out)


@dataclass(slots=True)
class Found:
    """What a document came to: charts, what is left out of them, what is odd, and what is about nobody, by type."""

    charts: list[Chart] = field(default_factory=list)
    left_out: Problems = field(default_factory=Problems)
    remarks: Problems = field(default_factory=Problems)
    nobodys: Counter[str] = field(default_factory=Counter)


class Assembly:
    """Takes resources in, one after the other, and says in the end whose they are."""

    def __init__(
        self,
        spool: Spool,
        same: Mapping[str, str] | None = None,
        *,
        is_export: bool = False,
        source: str = "",
    ) -> None:
        """`is_export` is for a whole hospital's files, where not everything is some patient's. `source` stands before
        the places of resources that are judged only when their file is forgotten."""
        self._source = source
        self._spool = spool
        self.is_export = is_export
        self._same = same or {}
        self.people: list[Person] = []
        self._met: dict[str, Person] = {}
        self._groups: dict[About, array[int]] = {}
        self._links: dict[About, set[str]] = {}
        self._loose: list[Loose] = []
        self._kinds: dict[str, str] = {}
        """By fullUrl: what `urn:` references lead to."""
        self._named: dict[int, About] = {}
        """By the hash of `Type/id` and fullUrl: whom a record is about, for what tells about that record."""
        self._open: list[tuple[int, tuple[Open, ...]]] = []
        self._gone: set[int] = set()
        self.found = Found()
        self.count = 0

    def read(self, document: Document) -> None:
        """Take in a document. Raises Refused where all of it is refused."""
        for item in document.items:
            if isinstance(item, Problem):
                self.found.left_out.add(item)
            else:
                self.add(item)
        self.found.remarks.add(*document.remarks)

    def add(self, resource: Resource) -> None:
        """Take in a resource."""
        self.count += 1
        if self.count > RESOURCES_MAX:
            raise Refused(
                "bundle.oversized", f"more than {RESOURCES_MAX} resources: import them in several runs"
            )
        checked = check(resource)
        self.found.remarks.add(*checked.remarks)
        called = _names(checked)
        if resource.full_url is not None:
            self._kinds.setdefault(reference_names.plain(resource.full_url), checked.kind)
        place: int | None = None
        if checked.faults:
            self.found.left_out.add(*checked.faults)
        else:
            place = self._spool.add(
                Kept(
                    resource.raw,
                    f"{self._source}{resource.place}",
                    resource.full_url,
                    checked.kind,
                    checked.id,
                    resource.condition,
                )
            )
            if checked.open:
                self._open.append((place, checked.open))
        if checked.kind == "Patient":
            self._meet(person_of(checked, place, called))
        elif place is not None:
            self._record(checked, place, called)

    def _meet(self, person: Person) -> None:
        """A Patient that is sent again, under the same name and with no other numbers, is one person."""
        known = next((self._met[name] for name in sorted(person.names) if name in self._met), None)
        if known is not None and known.may_be(person):
            known.places += person.places
            known.names |= person.names
            known.aliases |= person.aliases
            return
        if len(self.people) == PATIENTS_MAX:
            raise Refused(
                "bundle.oversized", f"more than {PATIENTS_MAX} patients: import them in several runs"
            )
        self.people.append(person)
        self._met.update((name, person) for name in person.names if not name.startswith("?"))

    def _record(self, checked: Checked, place: int, called: set[str]) -> None:
        if not checked.about:
            if len(self._loose) == LOOSE_MAX:
                told = f"more than {LOOSE_MAX} resources that say no patient: import them in several runs"
                raise Refused("bundle.oversized", told)
            self._loose.append(Loose(place, checked.kind, tuple(called), checked.links))
            return
        about = tuple(
            dict.fromkeys(self._same.get(reference_names.tail(one) or one, one) for one in checked.about)
        )
        self._groups.setdefault(about, array("q")).append(place)
        self._links.setdefault(about, set()).update(checked.links)
        for name in called:
            self._named[hash(name)] = about

    def absorb(self, other: Assembly) -> None:
        """Take over what another document of the same export has."""
        for person in other.people:
            self._meet(person)
        for about, places in other._groups.items():
            self._groups.setdefault(about, array("q")).extend(places)
            self._links.setdefault(about, set()).update(other._links[about])
        self._loose += other._loose
        self._kinds |= other._kinds
        self._named |= other._named
        self._open += other._open
        self.count += other.count
        self.found.left_out.join(other.found.left_out)
        self.found.remarks.join(other.found.remarks)

    # --- whose ----------------------------------------------------------------------------------------------------

    def settle(self) -> Found:
        """Whose the resources are, all of them being known."""
        self._close_references()
        people = Directory(self.people)
        owners: dict[About, Owner | None] = {about: self._owner(about, people) for about in self._groups}
        charts: dict[Owner, Chart] = {
            number: Chart(person, person.called, array("q")) for number, person in enumerate(self.people)
        }
        for owner in owners.values():
            if isinstance(owner, str):
                charts.setdefault(owner, Chart(None, owner, array("q")))
        self._share(owners, charts)
        for about, owner in owners.items():
            if owner is not None:
                charts[owner].places.extend(self._groups[about])
        for chart in charts.values():
            if chart.person is not None:
                chart.places.extend(chart.person.places)
            kept = sorted(set(chart.places) - self._gone)
            chart.places = array("q", kept)
        self.found.charts = [chart for chart in charts.values() if chart.places]
        return self.found

    def _owner(self, about: About, people: Directory) -> Owner | None:
        """The patient of these records, by number; how they call a patient who is not there; None where they are left
        out, or about something else than a patient."""
        known = {people.find(name) for name in about if self._kinds.get(name, "Patient") == "Patient"}
        known.discard(Directory.ANYBODY)
        if len(known) == 1 and None not in known:
            return known.pop()
        if not known:
            self._unsaid(about)
            return None
        if not self.people and len(about) == 1:
            return about[0]
        for place in self._groups[about]:
            self._leave_out(place, *_not_theirs(about, known, people))
        return None

    def _unsaid(self, about: About) -> None:
        """Records about a group, a device or a place are like those that say nothing."""
        for place in self._groups[about]:
            kept = self._spool.get(place)
            self._loose.append(Loose(place, kept.kind, tuple(_own_names(kept)), tuple(self._links[about])))

    def _share(self, owners: Mapping[About, Owner | None], charts: dict[Owner, Chart]) -> None:
        """Give each chart what its records refer to, and what tells about them."""
        if not charts and any(is_somebodys(one.kind) for one in self._loose):
            charts[""] = Chart(None, "", array("q"))
        alone = next(iter(charts)) if len(charts) == 1 else None
        if alone is not None and not self.is_export:
            charts[alone].places.extend(one.place for one in self._loose)
            return
        wanted: dict[Owner, set[str]] = {}
        for about, owner in owners.items():
            if owner is not None:
                wanted.setdefault(owner, set()).update(self._links[about])
        people = Directory(self.people)
        told_of = [self._told_of(one, owners, people) for one in self._loose]
        shared = share(self._loose, wanted, told_of)
        for owner, numbers in shared.items():
            charts[owner].places.extend(self._loose[number].place for number in numbers)
        taken = {number for numbers in shared.values() for number in numbers}
        for number, one in enumerate(self._loose):
            whose = told_of[number]
            if number in taken:
                continue
            if len(whose) == 1 or (alone is not None and is_somebodys(one.kind)):
                charts[next(iter(whose)) if whose else alone or ""].places.append(one.place)
            elif one.kind == _GROUP or not (whose or is_somebodys(one.kind)):
                self.found.nobodys[one.kind] += 1
            elif whose:
                self._leave_out(one.place, "bundle.several_patients", "tells of records of several patients")
            else:
                told = "does not say whose it is, and the file is about several patients"
                self._leave_out(one.place, "bundle.no_patient", told)

    def _told_of(
        self, one: Loose, owners: Mapping[About, Owner | None], people: Directory
    ) -> frozenset[Owner]:
        """The patients whom a resource names, or whose records it does."""
        found: set[Owner | None] = {
            owners.get(self._named[hash(name)]) for name in one.links if hash(name) in self._named
        }
        found.update(people.find(name) for name in one.links)
        return frozenset(owner for owner in found if owner is not None and owner != Directory.ANYBODY)

    def _close_references(self) -> None:
        """References that only mean something inside the document must lead somewhere in it."""
        for place, references in self._open:
            for one in references:
                kind = self._kinds.get(one.name)
                if kind is None:
                    told = f"{one.name:.60} is the fullUrl of no entry of the bundle"
                    self._leave_out(place, "bundle.dangling_reference", told, one.path)
                elif one.targets and kind not in one.targets:
                    self._leave_out(place, "bundle.invalid_resource", may_not(kind, one.targets), one.path)

    def _leave_out(self, place: int, code: str, reason: str, path: str = "") -> None:
        kept = self._spool.get(place)
        self._gone.add(place)
        self.found.left_out.add(Problem(code, path, reason, full_url=kept.full_url, place=kept.place))


def _not_theirs(about: About, known: set[int | None], people: Directory) -> tuple[str, str]:
    if None not in known:
        return "bundle.several_patients", "is about several patients"
    strange = next((one for one in about if people.find(one) is None), about[0])
    called = "an identifier that no Patient here has" if strange.startswith("?") else shown(strange)
    told = f"is about {called}, and that is none of the file's patients. If it is an older id of one of them, say so:"
    way = (
        f"--same-patient {strange.rpartition('/')[2]}=ID"
        if not strange.startswith("?")
        else "correct its subject"
    )
    return "bundle.another_patient", f"{told} {way}"


def _names(checked: Checked) -> set[str]:
    found = set() if checked.id is None else {f"{checked.kind}/{checked.id}"}
    if checked.resource.full_url is not None:
        found.add(reference_names.plain(checked.resource.full_url))
    return found


def _own_names(kept: Kept) -> set[str]:
    found = set() if kept.id is None else {f"{kept.kind}/{kept.id}"}
    return found if kept.full_url is None else found | {reference_names.plain(kept.full_url)}
