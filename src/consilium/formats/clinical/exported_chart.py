"""Apply the medication list to resources that were exported from a chart."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from consilium.formats.clinical.decisions import decision_of
from consilium.formats.clinical.medications import MedicationGroup, medication_list, read_medications
from consilium.formats.clinical.records import Finder
from consilium.formats.clinical.states import MedicationStates
from consilium.formats.clinical.substance_names import medication_keys
from consilium.formats.fhir.display import date_at, mapping
from consilium.formats.fhir.values import Resource, parts
from consilium.formats.terminology import MEDICATIONS, References
from consilium.formats.terminology.statuses import OVERRULED

_UNCONFIRMED: Final = {"system": OVERRULED["system"], "code": "unconfirmed"}


class ListedMedication(NamedTuple):
    """A medication record. `order` is the order that it dispenses, or else the record itself."""

    resource: Resource
    order: Resource
    is_current: bool


class ExportedRecord(NamedTuple):
    """A resource with what the ledger says about its record. `record_id` is hexadecimal, or empty if unknown."""

    resource: Resource
    record_id: str = ""
    is_confirmed: bool = True
    is_patient_supplied: bool = False

    @property
    def recorded_ms(self) -> int:
        """A stand-in for the unknown time of recording. If dates leave it open, an order follows a decision."""
        return 0 if decision_of(self.resource) else 1


class _Entry(NamedTuple):
    resource: Resource
    recorded_ms: int
    is_patient_supplied: bool = False


def with_states(exported: Sequence[ExportedRecord], now_ms: int) -> list[Resource]:
    """Return a chart's resources, in which exactly the overruled medication records have the tag `OVERRULED`."""
    find, now = _finder(exported), date_at(now_ms)
    records = read_medications(exported, find, now)
    states = MedicationStates(records, find, now, lambda entry: entry.is_confirmed)
    overruled_ids = {id(record.resource) for record in records if states.overruling(record)}
    return [_tagged(entry.resource, is_overruled=id(entry.resource) in overruled_ids) for entry in exported]


def medication_groups(
    exported: Sequence[ExportedRecord], now_ms: int
) -> list[MedicationGroup[ExportedRecord]]:
    """Return the medicines of a chart, as if all its records were confirmed."""
    find, now = _finder(exported), date_at(now_ms)
    return medication_list(read_medications(exported, find, now), find, now).groups


def _finder(exported: Sequence[ExportedRecord]) -> Finder:
    """Resolve the authors' own ids, and the record ids by which a decision cites other authors' records."""
    references = References(entry.resource for entry in exported)
    resources_by_url = {
        f"{entry.resource.get('resourceType')}/{entry.record_id}": entry.resource for entry in exported
    }
    return lambda url: resources_by_url.get(url) or references.resolve({"reference": url}, {})


def _tags_of(resource: Resource) -> list[Resource]:
    return list(parts(mapping(resource.get("meta")).get("tag")))


def _tagged(resource: Resource, *, is_overruled: bool) -> Resource:
    """Set or remove the tag. An author's system may have stored one that it had read from a gateway."""
    if resource.get("resourceType") not in MEDICATIONS:
        return resource
    tags = [tag for tag in _tags_of(resource) if not OVERRULED.items() <= tag.items()]
    tags += [OVERRULED] if is_overruled else []
    if tags == _tags_of(resource):
        return resource
    return {**resource, "meta": {**mapping(resource.get("meta")), "tag": tags}}


def list_medications(
    resources: Sequence[Resource], now_ms: int, is_confirmed: Callable[[Resource], bool] = lambda _: True
) -> list[ListedMedication]:
    """Return the records that represent the current medications, and the past orders and statements, in their order.

    An order that a refill or a decision has replaced is left out, and so is a dispense whose order is current. An
    unconfirmed record ends no other. It is one that fails `is_confirmed`, or that a gateway has tagged.
    """
    unconfirmed_ids = {
        id(resource)
        for resource in resources
        if not is_confirmed(resource)
        or any(_UNCONFIRMED.items() <= tag.items() for tag in _tags_of(resource))
    }
    references, now = References(resources), date_at(now_ms)

    def find(url: str) -> Resource | None:
        return references.resolve({"reference": url}, {})

    records = read_medications((_Entry(resource, now_ms) for resource in resources), find, now)
    confirmed_records = [record for record in records if id(record.resource) not in unconfirmed_ids]
    medications = medication_list(confirmed_records, find, now)
    links = medications.links
    shown = {record for group in medications.groups for record in group.shown}
    shown_orders = {links.order_of(record) for record in shown}
    # The patient may be taking an unconfirmed medicine that the confirmed records do not mention.
    states = MedicationStates(records, find, now, lambda entry: id(entry.resource) not in unconfirmed_ids)
    listed_keys = {key for record in shown for key in medication_keys(record)}
    unconfirmed_records = [
        record
        for record in records
        if id(record.resource) in unconfirmed_ids
        and not (decision_of(record.resource) or states.is_set_aside(record))
        and listed_keys.isdisjoint(medication_keys(record))
    ]
    for group in medication_list(unconfirmed_records, find, now, is_confirmed=False).groups:
        shown.update(group.shown)
    listed = {
        id(record.resource): ListedMedication(
            record.resource, links.order_of(record).resource, record in shown
        )
        for record in records
        if record in shown
        or (
            record.type in ("MedicationRequest", "MedicationStatement")
            and id(record.resource) not in unconfirmed_ids
            and not (links.is_refilled(record) or medications.decisions.superseding(record))
            and medications.decisions.kind(record) in ("", "stop")
            and links.order_of(record) not in shown_orders
        )
    }
    return [listed[id(resource)] for resource in resources if id(resource) in listed]
