"""Give an application's data the sensitivity categories that the same content would have in a chart.

A bill with an HIV diagnosis is hidden from a clerk to whom the patient has denied that category:

    bills = await readable(context, bills, lambda bill: bill.patient, lambda bill: categories_of(bill.document))

Categories are the codes of `contracts.api.classes`. An empty set means that the data is general.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Sequence
from typing import TYPE_CHECKING, Any, Final

import msgspec

from consilium.appkit.sensitive_terms import categories_in, categories_of_resource
from consilium.contracts.kernel import classes
from consilium.formats.fhir.values import named_objects

if TYPE_CHECKING:
    from consilium.appkit.route_context import Context
    from consilium.appkit.staff_actions import Desk

UNCLASSIFIED: Final = frozenset(classes.SENSITIVE)
"""The categories of data that could be about anything. A denial of any category hides it."""

_CODE_SYSTEMS: Final = "http://terminology.hl7.org/CodeSystem"
_LABELS: Final = {
    classes.PSYCHIATRY: "PSY",
    classes.SUBSTANCE_USE: "ETH",
    classes.HIV: "HIV",
    classes.REPRODUCTIVE: "SEX",
    classes.GENETICS: "GDIS",
    classes.VIOLENCE: "SDV",
    classes.ADOLESCENT: "ADOL",
    classes.RESTRICTED: "PHY",
}
_TEXT_ELEMENTS: Final = ("description", "display", "disposition", "text", "valueString")


def categories_of(*documents: bytes) -> frozenset[int]:
    """Return the sensitive categories of FHIR documents in JSON, from their labels, codes and texts. This blocks.

    A document in another format, or one with an embedded file, is `UNCLASSIFIED`.
    """
    categories: set[int] = set()
    for document in filter(None, documents):
        try:
            resource = msgspec.json.decode(document, type=dict[str, Any])
            for _, element in named_objects(resource):
                if "contentType" in element and "data" in element:
                    return UNCLASSIFIED
                if "resourceType" in element:
                    categories |= categories_of_resource(element)
                # The classifier ignores the texts of administrative resources, such as a claim's diagnoses.
                for text in map(element.get, _TEXT_ELEMENTS):
                    categories |= categories_in(text) if isinstance(text, str) else set()
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            return UNCLASSIFIED
    return frozenset(categories - {classes.GENERAL})


def security_labels(categories: Collection[int]) -> list[dict[str, str]]:
    """Return the `meta.security` labels with which a resource is filed in these categories.

    The confidentiality code `N` (normal) states that the free text has been reviewed, so it is not `restricted`.
    """
    level = "R" if classes.RESTRICTED in categories else "N"
    codes = [code for category, code in _LABELS.items() if category in categories]
    labels = [{"system": f"{_CODE_SYSTEMS}/v3-ActCode", "code": code} for code in codes]
    return [{"system": f"{_CODE_SYSTEMS}/v3-Confidentiality", "code": level}, *labels]


async def readable[T](
    context: Context | Desk,
    items: Sequence[T],
    patient_of: Callable[[T], bytes | None],
    categorize: Callable[[T], Collection[int]],
    resource_type: str | None = None,
) -> list[T]:
    """Return the items that the caller may see, in order. An item without a patient is kept.

    `categorize` runs in a thread, and only for patients from whom some category is withheld. If the items correspond to
    a FHIR `resource_type`, the caller's roles must also allow that type in each of an item's categories.
    """
    patients = {patient for item in items if (patient := patient_of(item)) is not None}
    withheld_by_patient = await context.withheld_categories(patients, resource_type)
    if not withheld_by_patient:
        return list(items)

    def is_readable(item: T) -> bool:
        withheld = withheld_by_patient.get(patient_of(item) or b"")
        return not withheld or (classes.GENERAL not in withheld and withheld.isdisjoint(categorize(item)))

    return await asyncio.to_thread(lambda: list(filter(is_readable, items)))
