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
from dataclasses import dataclass, field, replace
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
from consilium.ingest.readers.shared_resources import SharedResource, assign_shared, is_patient_specific
from consilium.ingest.readers.spool import Spool, SpooledResource
from consilium.ingest.validation.problems import Problem, Problems, shown
from consilium.ingest.validation.reserved_records import COPY_REMARK, RESERVED_REASON, as_copy
from consilium.ledger.errors import Refused

RESOURCES_MAX: Final = 4_000_000
"""The limit per run. Each resource's position is kept in memory."""
PATIENTS_MAX: Final = 100_000
"""The limit per run. Each patient's names take about a kilobyte of memory."""

SHARED_RESOURCES_MAX: Final = 500_000
"""The limit per run of resources without a patient, whose references are kept in memory."""
_GROUP: Final = "Group"

PatientReferences = tuple[str, ...]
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
    unassigned_counts: Counter[str] = field(default_factory=Counter)


class Assembly:
    """Collects resources and groups them by patient."""

    def __init__(
        self,
        spool: Spool,
        id_replacements: Mapping[str, str] | None = None,
        *,
        is_export: bool = False,
        source: str = "",
    ) -> None:
        """Start a grouping. Set `is_export` for hospital-wide files. `source` prefixes the locations in messages."""
        self._source = source
        self._spool = spool
        self.is_export = is_export
        self._id_replacements = id_replacements or {}
        self.people: list[Person] = []
        self._people_by_name: dict[str, Person] = {}
        self._groups: dict[PatientReferences, array[int]] = {}
        self._links: dict[PatientReferences, set[str]] = {}
        self._shared_resources: list[SharedResource] = []
        self._kinds: dict[str, str] = {}
        """The resource type of each fullUrl, for checking `urn:` references."""
        self._patients_by_record: dict[int, PatientReferences] = {}
        """Each record's patient references, by the hash of its `Type/id` and fullUrl."""
        self._unresolved_references: list[tuple[int, tuple[UnresolvedReference, ...]]] = []
        self._skipped_positions: set[int] = set()
        self.grouping = GroupingResult()
        self.count = 0

    def read(self, document: Document) -> None:
        """Add a document's resources. Raises Refused if the whole document is rejected."""
        for item in document.items:
            if isinstance(item, Problem):
                self.grouping.left_out.add(item)
            else:
                self.add(item)
        self.grouping.remarks.add(*document.remarks)

    def add(self, resource: Resource) -> None:
        """Validate and add a resource."""
        self.count += 1
        if self.count > RESOURCES_MAX:
            raise Refused(
                "bundle.oversized", f"more than {RESOURCES_MAX} resources: import them in several runs"
            )
        validated = check(resource)
        if reserved_faults := [fault for fault in validated.faults if fault.reason == RESERVED_REASON]:
            # Without its decisions, an exported chart would lack a changed dosage and any sign of a stop.
            resource = replace(resource, raw=as_copy(resource.raw), value=None, checked=None)
            validated = check(resource)
            validated.remarks += [
                validated.problem(fault.code, fault.path, COPY_REMARK) for fault in reserved_faults
            ]
        if validated.remarks:
            self.grouping.remarks.add(*validated.remarks)
        resource_names = _names(validated)
        if resource.full_url is not None:
            self._kinds.setdefault(reference_names.normalise_reference(resource.full_url), validated.kind)
        position: int | None = None
        if validated.faults:
            self.grouping.left_out.add(*validated.faults)
        else:
            position = self._spool.add(
                SpooledResource(
                    resource.raw,
                    f"{self._source}{resource.place}",
                    resource.full_url,
                    validated.kind,
                    validated.id,
                    resource.condition,
                    resource.version,
                )
            )
            if validated.open:
                self._unresolved_references.append((position, validated.open))
        if validated.kind == "Patient":
            self._add_patient(person_of(validated, position, resource_names))
        elif position is not None:
            self._add_record(validated, position, resource_names)

    def _add_patient(self, person: Person) -> None:
        """Add a Patient, merging it with an earlier one that has the same name and no conflicting identifiers."""
        earlier_person = next(
            (self._people_by_name[name] for name in sorted(person.names) if name in self._people_by_name),
            None,
        )
        if earlier_person is not None and earlier_person.may_be(person):
            earlier_person.places += person.places
            earlier_person.names |= person.names
            earlier_person.aliases |= person.aliases
            return
        if len(self.people) == PATIENTS_MAX:
            raise Refused(
                "bundle.oversized", f"more than {PATIENTS_MAX} patients: import them in several runs"
            )
        self.people.append(person)
        self._people_by_name.update((name, person) for name in person.names if not name.startswith("?"))

    def _add_record(self, validated: ValidatedResource, position: int, resource_names: set[str]) -> None:
        if not validated.about:
            if len(self._shared_resources) == SHARED_RESOURCES_MAX:
                message = f"more than {SHARED_RESOURCES_MAX} resources without a patient: import them in several runs"
                raise Refused("bundle.oversized", message)
            self._shared_resources.append(
                SharedResource(position, validated.kind, tuple(resource_names), validated.links)
            )
            return
        patient_references = validated.about
        if self._id_replacements:
            patient_references = tuple(
                dict.fromkeys(
                    self._id_replacements.get(reference_names.tail(reference) or reference, reference)
                    for reference in patient_references
                )
            )
        self._groups.setdefault(patient_references, array("q")).append(position)
        self._links.setdefault(patient_references, set()).update(validated.links)
        for name in resource_names:
            self._patients_by_record[hash(name)] = patient_references

    def absorb(self, other_assembly: Assembly) -> None:
        """Merge in another document of the same export."""
        for person in other_assembly.people:
            self._add_patient(person)
        for patient_references, positions in other_assembly._groups.items():
            self._groups.setdefault(patient_references, array("q")).extend(positions)
            self._links.setdefault(patient_references, set()).update(
                other_assembly._links[patient_references]
            )
        self._shared_resources += other_assembly._shared_resources
        self._kinds |= other_assembly._kinds
        self._patients_by_record |= other_assembly._patients_by_record
        self._unresolved_references += other_assembly._unresolved_references
        self.count += other_assembly.count
        self.grouping.left_out.join(other_assembly.grouping.left_out)
        self.grouping.remarks.join(other_assembly.grouping.remarks)

    # --- grouping -----------------------------------------------------------------------------------------------------

    def settle(self) -> GroupingResult:
        """Group the resources by patient, after all have been added."""
        self._check_references()
        directory = Directory(self.people)
        owners: dict[PatientReferences, Owner | None] = {
            patient_references: self._owner(patient_references, directory)
            for patient_references in self._groups
        }
        charts: dict[Owner, Chart] = {
            patient_index: Chart(person, person.called, array("q"))
            for patient_index, person in enumerate(self.people)
        }
        for owner in owners.values():
            if isinstance(owner, str):
                charts.setdefault(owner, Chart(None, owner, array("q")))
        self._distribute_shared(owners, charts)
        for patient_references, owner in owners.items():
            if owner is not None:
                charts[owner].places.extend(self._groups[patient_references])
        for chart in charts.values():
            if chart.person is not None:
                chart.places.extend(chart.person.places)
            kept_positions = sorted(set(chart.places) - self._skipped_positions)
            chart.places = array("q", kept_positions)
        self.grouping.charts = [chart for chart in charts.values() if chart.places]
        return self.grouping

    def _owner(self, patient_references: PatientReferences, directory: Directory) -> Owner | None:
        """Resolve the patient references that some records share to a patient index or an unresolved reference. Return
        None if the records are skipped or have no patient.
        """
        patient_indexes = {
            directory.find(name)
            for name in patient_references
            if self._kinds.get(name, "Patient") == "Patient"
        }
        patient_indexes.discard(Directory.ANYBODY)
        if len(patient_indexes) == 1 and None not in patient_indexes:
            return patient_indexes.pop()
        if not patient_indexes:
            self._treat_as_shared(patient_references)
            return None
        if not self.people and len(patient_references) == 1:
            return patient_references[0]
        for position in self._groups[patient_references]:
            self._leave_out(position, *_unknown_patient_error(patient_references, patient_indexes, directory))
        return None

    def _treat_as_shared(self, patient_references: PatientReferences) -> None:
        """Treat records whose subject is a group, device or location as shared resources."""
        for position in self._groups[patient_references]:
            resource = self._spool.get(position)
            self._shared_resources.append(
                SharedResource(
                    position,
                    resource.kind,
                    tuple(_own_names(resource)),
                    tuple(self._links[patient_references]),
                )
            )

    def _distribute_shared(
        self, owners: Mapping[PatientReferences, Owner | None], charts: dict[Owner, Chart]
    ) -> None:
        """Add to each chart the shared resources that it references, and those that reference its records."""
        if not charts and any(is_patient_specific(resource.kind) for resource in self._shared_resources):
            charts[""] = Chart(None, "", array("q"))
        only_owner = next(iter(charts)) if len(charts) == 1 else None
        if only_owner is not None and not self.is_export:
            charts[only_owner].places.extend(resource.position for resource in self._shared_resources)
            return
        links_by_owner: dict[Owner, set[str]] = {}
        for patient_references, owner in owners.items():
            if owner is not None:
                links_by_owner.setdefault(owner, set()).update(self._links[patient_references])
        directory = Directory(self.people)
        referenced_owners = [
            self._referenced_owners(resource, owners, directory) for resource in self._shared_resources
        ]
        indexes_by_owner = assign_shared(self._shared_resources, links_by_owner, referenced_owners)
        for owner, indexes in indexes_by_owner.items():
            charts[owner].places.extend(self._shared_resources[index].position for index in indexes)
        assigned_indexes = {index for indexes in indexes_by_owner.values() for index in indexes}
        for index, resource in enumerate(self._shared_resources):
            resource_owners = referenced_owners[index]
            if index in assigned_indexes:
                continue
            if len(resource_owners) == 1 or (only_owner is not None and is_patient_specific(resource.kind)):
                charts[next(iter(resource_owners)) if resource_owners else only_owner or ""].places.append(
                    resource.position
                )
            elif resource.kind == _GROUP or not (resource_owners or is_patient_specific(resource.kind)):
                self.grouping.unassigned_counts[resource.kind] += 1
            elif resource_owners:
                self._leave_out(
                    resource.position, "bundle.several_patients", "refers to records of several patients"
                )
            else:
                message = "does not reference a patient, and the file is about several patients"
                self._leave_out(resource.position, "bundle.no_patient", message)

    def _referenced_owners(
        self, resource: SharedResource, owners: Mapping[PatientReferences, Owner | None], directory: Directory
    ) -> frozenset[Owner]:
        """Return the patients that a shared resource references, directly or through their records."""
        possible_owners: set[Owner | None] = {
            owners.get(self._patients_by_record[hash(name)])
            for name in resource.links
            if hash(name) in self._patients_by_record
        }
        possible_owners.update(directory.find(name) for name in resource.links)
        return frozenset(
            owner for owner in possible_owners if owner is not None and owner != Directory.ANYBODY
        )

    def _check_references(self) -> None:
        """Skip resources whose document-local references are dangling or point to a disallowed type."""
        for position, references in self._unresolved_references:
            for reference in references:
                resource_type = self._kinds.get(reference.name)
                if resource_type is None:
                    message = f"{reference.name:.60} is not the fullUrl of any entry in the bundle"
                    self._leave_out(position, "bundle.dangling_reference", message, reference.path)
                elif reference.targets and resource_type not in reference.targets:
                    self._leave_out(
                        position,
                        "bundle.invalid_resource",
                        wrong_target_message(resource_type, reference.targets),
                        reference.path,
                    )

    def _leave_out(self, position: int, code: str, reason: str, path: str = "") -> None:
        resource = self._spool.get(position)
        self._skipped_positions.add(position)
        self.grouping.left_out.add(
            Problem(code, path, reason, full_url=resource.full_url, place=resource.place)
        )


def _unknown_patient_error(
    patient_references: PatientReferences, patient_indexes: set[int | None], directory: Directory
) -> tuple[str, str]:
    if None not in patient_indexes:
        return "bundle.several_patients", "is about several patients"
    unknown_reference = next(
        (reference for reference in patient_references if directory.find(reference) is None),
        patient_references[0],
    )
    description = (
        "an identifier that no Patient here has"
        if unknown_reference.startswith("?")
        else shown(unknown_reference)
    )
    message = (
        f"is about {description}, which is not one of the file's patients. If it is an older id of one of them, "
        "use:"
    )
    advice = (
        f"--same-patient {unknown_reference.rpartition('/')[2]}=ID"
        if not unknown_reference.startswith("?")
        else "correct its subject"
    )
    return "bundle.another_patient", f"{message} {advice}"


def _names(validated: ValidatedResource) -> set[str]:
    names = set() if validated.id is None else {f"{validated.kind}/{validated.id}"}
    if validated.resource.full_url is not None:
        names.add(reference_names.normalise_reference(validated.resource.full_url))
    return names


def _own_names(resource: SpooledResource) -> set[str]:
    names = set() if resource.id is None else {f"{resource.kind}/{resource.id}"}
    return (
        names
        if resource.full_url is None
        else names | {reference_names.normalise_reference(resource.full_url)}
    )
