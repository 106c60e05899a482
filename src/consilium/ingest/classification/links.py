"""Find the references through which a resource inherits another resource's sensitivity category.

An order reveals its reason, a report its results, and a bill its visit. A blood count, allergy or vaccination does
not reveal the visit at which it was recorded, and hiding it could cause harm. So *links* pass a category to any
resource, while *visit links* pass it only to notes, reports and bills.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from consilium.contracts.kernel.classes import GENERAL, RESTRICTED
from consilium.formats.dicom.layout import batches_of, uid_of
from consilium.formats.fhir import orders
from consilium.formats.fhir.referrals import DOCUMENT_TYPES, RESULT_TYPES, with_focus
from consilium.formats.fhir.values import code, parts, text
from consilium.ingest.classification.file_text import is_plain
from consilium.ingest.classification.table import Table

_TYPE_AND_ID: Final = re.compile(r"(?:^|/)([A-Z][A-Za-z]+/[A-Za-z0-9.-]+)(?:/_history/[^/]+)?$")
"""Matches the type and id at the end of a reference, on any server."""
_ANSWER_TYPES: Final = ("Appointment", "ServiceRequest", "Task", *DOCUMENT_TYPES, *RESULT_TYPES)
VISIT_NUMBER: Final = "visit-number"
"""The prefix of the name by which an image, or a screened letter from HL7 v2, refers to an earlier visit."""
ORDER_NUMBER: Final = "order-number"
"""The prefix of the name by which an image or a result refers to its order. It omits the number's issuer, which
DICOM and HL7 v2 rarely state, and which two systems may spell differently.
"""
PARENT_NUMBER: Final = "parent-number"
"""The prefix of the name by which a reflex test refers to the report that caused it. Other reports with the same number
inherit nothing from that report, because a laboratory may give one number to all tests of a sample.
"""
_UNPLACED_PARENT: Final = f"{PARENT_NUMBER}-without-placer"
"""That prefix for a report without a placer number. A reflex test that states both numbers of its parent uses the
filler's only with this prefix, because the placer's tells the tests of one sample apart.
"""
SHARED_NAMES: Final = (ORDER_NUMBER, PARENT_NUMBER)
"""The prefixes of the names that several records of a chart can share."""
LISTED_RESULT: Final = "listed-result"
"""The prefix of the name under which the categories of a report's orders wait for a result that has not arrived."""
_ORDER_NUMBER_TYPES: Final = frozenset({"PLAC", "FILL", "ACSN"})
RECEIVED_ORDER: Final = "received-order"
"""The prefix of the names under which the categories of another member's referral or order are remembered."""


class SourcedResource(NamedTuple):
    """A resource and the fullUrl that it has in its bundle, if any."""

    full_url: str | None
    resource: Mapping[str, Any]


_REPORT_TEXTS: Final = ("conclusionCode", "presentedForm", "media", "text", "extension")
_BARE_ORDER_ELEMENTS: Final = frozenset(
    {"resourceType", "id", "identifier", "basedOn", "status", "intent", "subject", "code"}
)
COMMENT_CHARS_MAX: Final = 500
"""A longer conclusion is a report's narrative, and no comment on its cancellation."""


def is_cancellation(resource: Mapping[str, Any]) -> bool:
    """Return whether a resource is a cancelled report whose only text, if it has any, is a short comment."""
    if (resource.get("resourceType"), resource.get("status")) != ("DiagnosticReport", "cancelled"):
        return False
    comment = text(resource.get("conclusion"))
    return (
        len(comment) <= COMMENT_CHARS_MAX
        and is_plain(comment)
        and not any(map(resource.get, _REPORT_TEXTS))
        and all(map(_is_bare_order, parts(resource.get("contained"))))
    )


def _is_bare_order(resource: Mapping[str, Any]) -> bool:
    """Return whether a contained resource is an order that only states numbers, such as those of its parent."""
    return (
        resource.get("resourceType") == "ServiceRequest"
        and resource.keys() <= _BARE_ORDER_ELEMENTS
        and not any(concept.get("text") or concept.get("coding") for concept in parts(resource.get("code")))
    )


def is_document(resource: Mapping[str, Any], table: Table) -> bool:
    """Return whether a resource is a free-text note, letter or report. A report with structured results is not."""
    resource_type = str(resource.get("resourceType"))
    if is_cancellation(resource):
        return False  # Its orderer must be able to read it, so its comment follows the rules for a result's text.
    return resource_type in table.free_text and not any(
        resource.get(element) for element in table.structured_by.get(resource_type, ())
    )


def links_of(resource: Mapping[str, Any], table: Table) -> tuple[str, ...]:
    """Return the references through which the resource inherits categories, normalised by `plain_reference`."""
    references: list[str] = []
    _add_links(resource, link_elements(resource, table), references)
    return tuple(dict.fromkeys(references))


def sources_of(resource: Mapping[str, Any], table: Table) -> list[str]:
    """Return the names from which a resource inherits categories: its links, and a stored study's order and visit."""
    resource_type = resource.get("resourceType")
    names = [] if resource_type == "AllergyIntolerance" else list(links_of(resource, table))
    if resource_type == "DiagnosticReport":
        names += _parent_reports(resource)
    if resource_type == "ImagingStudy" and batches_of(resource):
        names.append(f"{ORDER_NUMBER}|urn:oid:{uid_of(resource)}")
        names += [
            f"{prefix}|{number['value']}"
            for prefix, element in ((ORDER_NUMBER, "basedOn"), (VISIT_NUMBER, "encounter"))
            for link in parts(resource.get(element))
            for number in parts(link.get("identifier"))
            if "value" in number
        ]
    return names


def link_elements(resource: Mapping[str, Any], table: Table) -> frozenset[str]:
    """Return the names of the elements whose references are links in this resource."""
    resource_type = str(resource.get("resourceType"))
    if resource_type in table.visit_followers and (
        resource_type not in table.free_text or is_document(resource, table)
    ):
        return table.links | table.visit_links
    return table.links


def plain_reference(reference: str) -> str:
    """Reduce a reference to `Type/id`, without server and version. Other forms are returned unchanged."""
    match = None if reference.startswith("urn:") else _TYPE_AND_ID.search(reference)
    return match.group(1) if match else reference


def targets(resources: Sequence[SourcedResource], table: Table) -> dict[str, int]:
    """Map each reference name to the index of a resource whose category others can inherit."""
    index_by_name: dict[str, int] = {}
    for index, sourced_resource in enumerate(resources):
        for name in names_of(sourced_resource, table):
            index_by_name.setdefault(name, index)
    return index_by_name


def names_of(sourced_resource: SourcedResource, table: Table) -> list[str]:
    """Return the normalised names by which a resource can be referenced, or none if its category is never inherited."""
    full_url, resource = sourced_resource
    resource_type, identifier = resource.get("resourceType"), resource.get("id")
    if resource_type in table.no_links_to:
        return []
    names = [] if full_url is None else [full_url, plain_reference(full_url)]
    names += [f"{resource_type}/{identifier}"] if isinstance(identifier, str) else []
    if resource_type in ("Encounter", "ServiceRequest"):
        prefix = VISIT_NUMBER if resource_type == "Encounter" else ORDER_NUMBER
        names += [f"{prefix}|{number.get('value')}" for number in parts(resource.get("identifier"))]
    if resource_type == "DiagnosticReport":
        prefixes = (PARENT_NUMBER,) if _placer_numbers([resource]) else (PARENT_NUMBER, _UNPLACED_PARENT)
        names += [f"{prefix}|{number}" for prefix in prefixes for number in _order_numbers([resource])]
    if resource_type == "ServiceRequest":
        studies = (
            link for link in parts(resource.get("supportingInfo")) if link.get("type") == "ImagingStudy"
        )
        names += [
            f"{ORDER_NUMBER}|{number.get('value')}"
            for link in studies
            for number in parts(link.get("identifier"))
        ]
    return names + _identifiers(resource.get("identifier"))


def named_classes(
    resources: Sequence[SourcedResource], classes: Sequence[tuple[int, ...]], table: Table
) -> dict[str, tuple[int, ...]]:
    """Map each reference name of the sensitive resources to their categories, for classifying later records."""
    classes_by_name: dict[str, tuple[int, ...]] = {}
    for sourced_resource, resource_classes in zip(resources, classes, strict=True):
        for name in names_of(sourced_resource, table) if resource_classes != (GENERAL,) else ():
            is_labelled = any(meta.get("security") for meta in parts(sourced_resource.resource.get("meta")))
            if passed := passed_categories(name, resource_classes, is_labelled=is_labelled):
                classes_by_name[name] = tuple(sorted({*classes_by_name.get(name, ()), *passed}))
    return classes_by_name


def passed_categories(name: str, categories: Iterable[int], *, is_labelled: bool) -> set[int]:
    """Return those of a record's categories that others inherit through one of its names.

    A culture's report that is restricted only as an unread document must not hide the susceptibilities.
    """
    is_kept_back = name.startswith(PARENT_NUMBER) and not is_labelled
    return set(categories) - ({RESTRICTED} if is_kept_back else set())


def order_names(references: Iterable[str], order_numbers: Iterable[tuple[str, str]]) -> list[str]:
    """Return the names of a received order that has these references and identifiers."""
    names = (*map(plain_reference, references), *map("|".join, order_numbers))
    return [f"{RECEIVED_ORDER}|{name}" for name in names if name]


def answered_orders(resource: Mapping[str, Any]) -> list[str]:
    """Return the names of the received orders that a resource may answer. An HL7 v2 result has only their number."""
    if resource.get("resourceType") not in _ANSWER_TYPES:
        return []
    links = orders.order_links(with_focus(resource))
    order_numbers = (pair for element in (resource, *links) for pair in orders.identifier_pairs(element))
    return order_names((text(link.get("reference")) for link in links), order_numbers)


def own_orders_of(resource: Mapping[str, Any]) -> list[str]:
    """Return the names of the institution's own orders from which a resource and the results that it lists inherit.

    Those are the orders whose placer, filler or accession number it states, and a report's orders and parent. Only a
    report has its order's numbers as its own identifiers. Other resources state them in their links.
    """
    resource_type = resource.get("resourceType")
    if resource_type not in _ANSWER_TYPES:
        return []
    links = orders.order_links(resource)
    if resource_type != "DiagnosticReport":
        parents = (
            link for link in parts(resource.get("supportingInfo")) if link.get("type") == "ServiceRequest"
        )
        return [f"{ORDER_NUMBER}|{number}" for number in _order_numbers([*links, *parents])]
    numbers = _order_numbers([*links, resource, *parts(resource.get("imagingStudy"))])
    parent_numbers = _order_numbers(_parent_links(resource))
    references = (plain_reference(text(link.get("reference"))) for link in links)
    return [
        *(f"{ORDER_NUMBER}|{number}" for number in (*numbers, *parent_numbers)),
        *_parent_reports(resource),
        *(reference for reference in references if reference and not reference.startswith("#")),
        *(name for link in links for name in _identifiers(link.get("identifier"))),
    ]


def orders_for_result(report_orders: Sequence[str], *, has_own_order: bool) -> Sequence[str]:
    """Return those of a report's orders that a listed result shares. A report can answer several orders."""
    numbers = [name for name in report_orders if name.startswith(SHARED_NAMES)]
    return numbers if has_own_order else report_orders


def listed_results(resource: Mapping[str, Any]) -> list[str]:
    """Return the names of the results that a report or a panel lists."""
    links = (*parts(resource.get("result")), *parts(resource.get("hasMember")))
    return [plain_reference(text(link["reference"])) for link in links if "reference" in link]


def listings_of(sourced_resource: SourcedResource, table: Table) -> list[str]:
    """Return the names through which an Observation without an order inherits from an earlier report's orders."""
    resource = sourced_resource.resource
    if resource.get("resourceType") != "Observation" or resource.get("basedOn"):
        return []
    return [listing_of(name) for name in names_of(sourced_resource, table)]


def listing_of(result_name: str) -> str:
    """Return the name that says that a report lists a result. `plain_reference` leaves it unchanged."""
    return f"{LISTED_RESULT}|{result_name}|"


def _order_numbers(elements: Iterable[Mapping[str, Any]]) -> list[str]:
    return [
        str(number["value"])
        for element in elements
        for number in parts(element.get("identifier"))
        if number.get("value")
        and (not number.get("system") or code(number.get("type")) & _ORDER_NUMBER_TYPES)
    ]


def _placer_numbers(elements: Iterable[Mapping[str, Any]]) -> set[str]:
    numbers = (number for element in elements for number in parts(element.get("identifier")))
    return {
        str(number["value"])
        for number in numbers
        if number.get("value") and "PLAC" in code(number.get("type"))
    }


def _parent_links(report: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the References to the orders on which the order that a report contains is based."""
    return [
        link
        for order in parts(report.get("contained"))
        if order.get("resourceType") == "ServiceRequest"
        for link in parts(order.get("basedOn"))
    ]


def _parent_reports(report: Mapping[str, Any]) -> list[str]:
    """Return the names of the reports that caused a reflex test."""
    links = _parent_links(report)
    placer_numbers = _placer_numbers(links)
    return [
        f"{_UNPLACED_PARENT if placer_numbers and number not in placer_numbers else PARENT_NUMBER}|{number}"
        for number in _order_numbers(links)
    ]


def _add_links(value: Any, link_element_names: frozenset[str], references: list[str]) -> None:
    """Append the references inside a resource's link elements, at any depth."""
    for element in value if isinstance(value, list) else (value,):
        if isinstance(element, dict):
            for name, child in element.items():
                if type(child) is str or name == "meta":
                    continue
                if name in link_element_names:
                    _add_references(child, references)
                else:
                    _add_links(child, link_element_names, references)
        elif isinstance(element, list):
            _add_links(element, link_element_names, references)


def _add_references(value: Any, references: list[str]) -> None:
    if isinstance(value, dict):
        if isinstance(reference := value.get("reference"), str):
            references.append(plain_reference(reference))
        references += _identifiers(value.get("identifier"))
        for name, child in value.items():
            if type(child) is not str and name != "meta":
                _add_references(child, references)
    elif isinstance(value, list):
        for child in value:
            _add_references(child, references)


def _identifiers(value: Any) -> list[str]:
    """Return `system|value` for each business identifier."""
    if value is None:
        return []
    return [
        f"{identifier['system']}|{identifier['value']}"
        for identifier in parts(value)
        if isinstance(identifier.get("system"), str) and isinstance(identifier.get("value"), str)
    ]
