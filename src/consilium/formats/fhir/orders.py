"""Match results and replies to their orders, and recognise referrals."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any, Final

from consilium.formats.fhir.values import codes, parts, text

Resource = Mapping[str, Any]

_REFERRAL_CODES: Final = ("3457005", "103696004", "306206005", "44383000")
"""The SNOMED CT codes of a referral, of one to a specialist or to a service, and of one for a consultation."""
_REFERRAL_NOTE: Final = ("http://loinc.org", "57133-1")


def is_referral(order: Resource) -> bool:
    """Return whether an order's category or code says that it is a referral."""
    return any(
        code in _REFERRAL_CODES for _, code in codes([*parts(order.get("category")), order.get("code")])
    )


def order_numbers_of(order: Resource) -> set[tuple[str, str]]:
    """Return an order's identifiers, with and without their systems, because HL7 v2 may state the number alone."""
    pairs = identifier_pairs(order)
    return pairs | {("", value) for _, value in pairs}


def order_links(result: Resource) -> list[dict[str, Any]]:
    """Return the References by which a result or a letter names what it answers."""
    related = (link for context in parts(result.get("context")) for link in parts(context.get("related")))
    return [*parts(result.get("basedOn")), *related]


def belongs_to_order(
    result: Resource, order_references: Collection[str], order_numbers: Collection[tuple[str, str]]
) -> bool:
    """Return whether a result or a letter answers an order. The referral's own letter names it, but is no answer."""
    return not is_referral_letter(result) and names_order(result, order_references, order_numbers)


def is_referral_letter(document: Resource) -> bool:
    """Return whether a document's type says that it accompanies a referral."""
    return _REFERRAL_NOTE in codes(document.get("type"))


def names_order(
    result: Resource, order_references: Collection[str], order_numbers: Collection[tuple[str, str]]
) -> bool:
    """Return whether a record names an order by a reference or by an identifier."""
    links = order_links(result)
    return any(text(link.get("reference")) in order_references for link in links) or any(
        not identifier_pairs(element).isdisjoint(order_numbers) for element in (result, *links)
    )


def identifier_pairs(element: Resource) -> set[tuple[str, str]]:
    """Return the system and value of each identifier of a resource or reference."""
    pairs = {
        (text(identifier.get("system")), text(identifier.get("value")))
        for identifier in parts(element.get("identifier"))
    }
    return {(system, value) for system, value in pairs if value}


def ledger_id_in(reference: str) -> bytes:
    """Return the id in a reference as bytes, without its version, or empty bytes if it is not hexadecimal."""
    try:
        return bytes.fromhex(reference.partition("/_history/")[0].rpartition("/")[2])
    except ValueError:
        return b""
