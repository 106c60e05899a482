"""Group a document's resources by patient.

A resource with a subject belongs to that patient. Shared resources (medications, practitioners, locations) are
copied to each chart that references them, and a Provenance follows its targets. In a single-patient document,
everything belongs to that patient.

An export may have patients and their records in different files, so `input_files` merges them into one `Assembly`.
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
from consilium.ingest.readers.resource_checks import (
    UnresolvedReference,
    ValidatedResource,
    check,
    wrong_target_message,
)
from consilium.ingest.readers.shared_resources import SharedResource, is_patient_specific, share
from consilium.ingest.readers.spool import Spool, SpooledResource
from consilium.ingest.validation.problems import Problem, Problems, shown
from consilium.ledger.errors import Refused

RESOURCES_MAX: Final = 4_000_000
"""The limit per run. Each resource's position is kept in memory."""
PATIENTS_MAX: Final = 100_000
"""The limit per run. Each patient's names take about a kilobyte of memory."""

LOOSE_MAX: Final = 500_000
"""The limit per run of resources without a patient, whose references are kept in memory."""
_GROUP: Final = "Group"

About = tuple[str, ...]
Owner = int | str
"""A patient's index, or the reference to a patient who is not in the document."""


@dataclass(slots=True)
class Chart:
    """One patient's records, as spool positions.

    If `person` is None, `called` is their unresolved patient reference.
    """

    person: Person | None
    called: str
    places: array[int]

    @property
    def says_who(self) -> bool:
        """Whether the records came with a Patient resource."""
        return self.person is not None and bool(self.person.places or self.person.left_out)


@dataclass(slots=True)
class GroupingResult:
    """The grouping result: charts, skipped resources, warnings, and counts by type of resources without a patient."""

    charts: list[Chart] = field(default_factory=list)
    left_out: Problems = field(default_factory=Problems)
    remarks: Problems = field(default_factory=Problems)
    nobodys: Counter[str] = field(default_factory=Counter)


class Assembly:
    """Collects resources and groups them by patient."""

    def __init__(
        self,
        spool: Spool,
        same: Mapping[str, str] | None = None,
        *,
        is_export: bool = False,
        source: str = "",
    ) -> None:
        """Start a grouping. Set `is_export` for hospital-wide files. `source` prefixes the locations in messages."""
        self._source = source
        self._spool = spool
        self.is_export = is_export
        self._same = same or {}
        self.people: list[Person] = []
        self._met: dict[str, Person] = {}
        self._groups: dict[About, array[int]] = {}
        self._links: dict[About, set[str]] = {}
        self._loose: list[SharedResource] = []
        self._kinds: dict[str, str] = {}
        """The resource type of each fullUrl, for checking `urn:` references."""
        self._named: dict[int, About] = {}
        """Each record's patient references, by the hash of its `Type/id` and fullUrl."""
        self._open: list[tuple[int, tuple[UnresolvedReference, ...]]] = []
        self._gone: set[int] = set()
        self.found = GroupingResult()
        self.count = 0

    def read(self, document: Document) -> None:
        """Add a document's resources. Raises Refused if the whole document is rejected."""
        for item in document.items:
            if isinstance(item, Problem):
                self.found.left_out.add(item)
            else:
                self.add(item)
        self.found.remarks.add(*document.remarks)

    def add(self, resource: Resource) -> None:
        """Validate and add a resource."""
        self.count += 1
        if self.count > RESOURCES_MAX:
            raise Refused(
                "bundle.oversized", f"more than {RESOURCES_MAX} resources: import them in several runs"
            )
        checked = check(resource)
        if checked.remarks:
            self.found.remarks.add(*checked.remarks)
        called = _names(checked)
        if resource.full_url is not None:
            self._kinds.setdefault(reference_names.normalise_reference(resource.full_url), checked.kind)
        place: int | None = None
        if checked.faults:
            self.found.left_out.add(*checked.faults)
        else:
            place = self._spool.add(
                SpooledResource(
                    resource.raw,
                    f"{self._source}{resource.place}",
                    resource.full_url,
                    checked.kind,
                    checked.id,
                    resource.condition,
                    resource.version,
                )
            )
            if checked.open:
                self._open.append((place, checked.open))
        if checked.kind == "Patient":
            self._meet(person_of(checked, place, called))
        elif place is not None:
            self._record(checked, place, called)

    def _meet(self, person: Person) -> None:
        """Add a Patient, merging it with an earlier one that has the same name and no conflicting identifiers."""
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

    def _record(self, checked: ValidatedResource, place: int, called: set[str]) -> None:
        if not checked.about:
            if len(self._loose) == LOOSE_MAX:
                told = f"more than {LOOSE_MAX} resources without a patient: import them in several runs"
                raise Refused("bundle.oversized", told)
            self._loose.append(SharedResource(place, checked.kind, tuple(called), checked.links))
            return
        about = checked.about
        if self._same:
            about = tuple(
                dict.fromkeys(self._same.get(reference_names.tail(one) or one, one) for one in about)
            )
        self._groups.setdefault(about, array("q")).append(place)
        self._links.setdefault(about, set()).update(checked.links)
        for name in called:
            self._named[hash(name)] = about

    def absorb(self, other: Assembly) -> None:
        """Merge in another document of the same export."""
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

    # --- grouping -----------------------------------------------------------------------------------------------------

    def settle(self) -> GroupingResult:
        """Group the resources by patient, after all have been added."""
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
        """Return the records' patient index or unresolved reference, or None if they are skipped or have none."""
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
        """Treat records whose subject is a group, device or location as shared resources."""
        for place in self._groups[about]:
            kept = self._spool.get(place)
            self._loose.append(
                SharedResource(place, kept.kind, tuple(_own_names(kept)), tuple(self._links[about]))
            )

    def _share(self, owners: Mapping[About, Owner | None], charts: dict[Owner, Chart]) -> None:
        """Add to each chart the shared resources that it references, and those that reference its records."""
        if not charts and any(is_patient_specific(one.kind) for one in self._loose):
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
            if len(whose) == 1 or (alone is not None and is_patient_specific(one.kind)):
                charts[next(iter(whose)) if whose else alone or ""].places.append(one.place)
            elif one.kind == _GROUP or not (whose or is_patient_specific(one.kind)):
                self.found.nobodys[one.kind] += 1
            elif whose:
                self._leave_out(one.place, "bundle.several_patients", "refers to records of several patients")
            else:
                told = "does not reference a patient, and the file is about several patients"
                self._leave_out(one.place, "bundle.no_patient", told)

    def _told_of(
        self, one: SharedResource, owners: Mapping[About, Owner | None], people: Directory
    ) -> frozenset[Owner]:
        """Return the patients that a shared resource references, directly or through their records."""
        found: set[Owner | None] = {
            owners.get(self._named[hash(name)]) for name in one.links if hash(name) in self._named
        }
        found.update(people.find(name) for name in one.links)
        return frozenset(owner for owner in found if owner is not None and owner != Directory.ANYBODY)

    def _close_references(self) -> None:
        """Skip resources whose document-local references are dangling or point to a disallowed type."""
        for place, references in self._open:
            for one in references:
                kind = self._kinds.get(one.name)
                if kind is None:
                    told = f"{one.name:.60} is not the fullUrl of any entry in the bundle"
                    self._leave_out(place, "bundle.dangling_reference", told, one.path)
                elif one.targets and kind not in one.targets:
                    self._leave_out(
                        place, "bundle.invalid_resource", wrong_target_message(kind, one.targets), one.path
                    )

    def _leave_out(self, place: int, code: str, reason: str, path: str = "") -> None:
        kept = self._spool.get(place)
        self._gone.add(place)
        self.found.left_out.add(Problem(code, path, reason, full_url=kept.full_url, place=kept.place))


def _not_theirs(about: About, known: set[int | None], people: Directory) -> tuple[str, str]:
    if None not in known:
        return "bundle.several_patients", "is about several patients"
    strange = next((one for one in about if people.find(one) is None), about[0])
    called = "an identifier that no Patient here has" if strange.startswith("?") else shown(strange)
    told = (
        f"is about {called}, which is not one of the file's patients. If it is an older id of one of them, "
        "use:"
    )
    way = (
        f"--same-patient {strange.rpartition('/')[2]}=ID"
        if not strange.startswith("?")
        else "correct its subject"
    )
    return "bundle.another_patient", f"{told} {way}"


def _names(checked: ValidatedResource) -> set[str]:
    found = set() if checked.id is None else {f"{checked.kind}/{checked.id}"}
    if checked.resource.full_url is not None:
        found.add(reference_names.normalise_reference(checked.resource.full_url))
    return found


def _own_names(kept: SpooledResource) -> set[str]:
    found = set() if kept.id is None else {f"{kept.kind}/{kept.id}"}
    return found if kept.full_url is None else found | {reference_names.normalise_reference(kept.full_url)}
