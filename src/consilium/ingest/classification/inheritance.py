"""Find the categories that stored records would have inherited if their sources had arrived first.

For example, "Immunoblot: Reactive" is stored as general, and then its HIV order arrives. The result gains the order's
category, and so does the report that lists it. No record ever loses a category here.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from consilium.contracts.kernel.classes import RESTRICTED
from consilium.formats.clinical.decisions import decision_of
from consilium.formats.fhir.values import parts, text
from consilium.ingest.classification.classifier import label_classes
from consilium.ingest.classification.letters import is_narrative
from consilium.ingest.classification.links import (
    ORDER_NUMBER,
    SHARED_NAMES,
    SourcedResource,
    answered_orders,
    listed_results,
    listing_of,
    names_of,
    orders_for_result,
    own_orders_of,
    passed_categories,
    plain_reference,
    sources_of,
)
from consilium.ingest.classification.table import Table


@dataclass(eq=False, slots=True)
class StoredRecord:
    """What inheritance needs to know about the current version of one of the institution's records.

    Attributes:
        categories: Its sensitive categories.
        is_sensitive_by_bundle: Whether each version is sensitive, by the bundle in which it was recorded.
        names: The names by which other records refer to it.
        sources: The names from which it inherits.
        orders: The names of other members' orders that it may answer.
        own_orders: The names of the institution's orders that it answers.
        members: The results that it lists, which inherit only from those two kinds of order.
        labelled: The categories that its own security labels give it.
        is_narrative: Whether it is a letter, which also inherits from the visit in its HL7 v2 message.
        has_own_order: Whether it names an order itself, and not only through its report.
        gained: The categories that it lacks, and must get.
        listings: The categories that its orders give to the results that it lists and the chart lacks, by name.
    """

    categories: frozenset[int]
    is_sensitive_by_bundle: Mapping[bytes, bool]
    names: list[str]
    sources: list[str] = field(default_factory=list)
    orders: Sequence[str] = ()
    own_orders: Sequence[str] = ()
    members: Sequence[str] = ()
    labelled: frozenset[int] = frozenset()
    is_narrative: bool = False
    has_own_order: bool = False
    gained: set[int] = field(default_factory=set)
    listings: dict[str, set[int]] = field(default_factory=dict)

    def describe(self, sourced_resource: SourcedResource, table: Table) -> None:
        """Add the names and links in the record's content."""
        resource = sourced_resource.resource
        self.names += names_of(sourced_resource, table)
        self.labelled, self.is_narrative = label_classes(resource, table), is_narrative(resource, table)
        if resource.get("resourceType") == "MedicationStatement" and decision_of(resource):
            # Every reader of an order must be able to read its stop, whatever the reason for the stop.
            self.sources += _references(resource, "derivedFrom")
            return
        self.sources += sources_of(resource, table)
        self.own_orders, self.has_own_order = own_orders_of(resource), bool(resource.get("basedOn"))
        self.orders, self.members = answered_orders(resource), listed_results(resource)

    def gain(self, categories: Collection[int]) -> bool:
        """Give the record some categories, and return whether any was new."""
        new_categories = set(categories) - self.categories - self.gained
        self.gained |= new_categories
        return bool(new_categories)


def inherit(records: Sequence[StoredRecord], noted_categories: Mapping[str, Collection[int]]) -> None:
    """Set what each record has `gained`. `noted_categories` applies to names that no record has. This is CPU-heavy."""
    records_by_name: defaultdict[str, set[StoredRecord]] = defaultdict(set)
    for record in records:
        for name in record.names:
            records_by_name[name].add(record)

    def targets(record: StoredRecord, name: str) -> set[StoredRecord]:
        named_records = records_by_name.get(name, set())
        if name.startswith(SHARED_NAMES):
            return named_records
        # Different files can use one name for different records.
        return {other for other in named_records if _shared_bundles(record, other)} or named_records

    def categories_of(record: StoredRecord, name: str) -> set[int]:
        sources = targets(record, name)
        return set(noted_categories.get(name, ())).union(
            *(source.gained for source in sources),
            *(
                passed_categories(name, source.categories, is_labelled=bool(source.labelled))
                for source in sources
            ),
        )

    def with_listed_results(record: StoredRecord) -> set[StoredRecord]:
        answers, unvisited = {record}, [record]
        while unvisited:
            answer = unvisited.pop()
            members = {member for name in answer.members for member in targets(answer, name)} - answers
            answers |= members
            unvisited += members
        return answers

    own_orders: defaultdict[StoredRecord, list[str]] = defaultdict(list)
    for record in records:
        for answer in with_listed_results(record) if record.own_orders else ():
            own_orders[answer] += orders_for_result(record.own_orders, has_own_order=answer.has_own_order)
    dependents: defaultdict[StoredRecord, list[StoredRecord]] = defaultdict(list)
    for record in records:
        for name in (*record.sources, *own_orders.get(record, ())):
            if not (sources := targets(record, name)):
                record.gain(noted_categories.get(name, ()))
            for source in sources:
                dependents[source].append(record)
                # Within one import, a document that is restricted only as free text restricts nothing else.
                is_settled = any(map(source.is_sensitive_by_bundle.get, _shared_bundles(record, source)))
                categories = passed_categories(name, source.categories, is_labelled=bool(source.labelled))
                record.gain(categories - {RESTRICTED} if is_settled else categories)
        if order_categories := {code for name in record.orders for code in noted_categories.get(name, ())}:
            for answer in with_listed_results(record):
                answer.gain(order_categories)
    changed_records = [record for record in records if record.gained]
    while changed_records:
        source = changed_records.pop()
        changed_records += [record for record in dependents[source] if record.gain(source.gained)]
    for record in records:
        if missing_results := [name for name in record.members if not targets(record, name)]:
            categories = {code for name in record.own_orders for code in categories_of(record, name)}
            record.listings = dict.fromkeys(map(listing_of, missing_results), categories)


def names_to_note(records: Sequence[StoredRecord]) -> dict[str, list[int]]:
    """Return the categories that names have gained, and all those of order numbers, which 0.4.0 did not note."""
    categories_by_name: defaultdict[str, set[int]] = defaultdict(set)
    for record in records:
        for name, categories in record.listings.items():
            categories_by_name[name] |= categories
        for name in record.names:
            categories_by_name[name] |= record.gained
            if name.startswith(ORDER_NUMBER):
                categories_by_name[name] |= record.categories
    return {name: sorted(categories) for name, categories in categories_by_name.items() if categories}


def _shared_bundles(record: StoredRecord, other: StoredRecord) -> set[bytes]:
    return record.is_sensitive_by_bundle.keys() & other.is_sensitive_by_bundle.keys()


def _references(resource: Mapping[str, Any], element: str) -> list[str]:
    links = parts(resource.get(element))
    return [plain_reference(text(link.get("reference"))) for link in links if "reference" in link]
