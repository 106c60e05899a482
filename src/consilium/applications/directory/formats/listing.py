"""Read a listing, which is a FHIR Bundle of Da Vinci Plan-Net resources.

The ledger does not parse listings, so readers apply the same checks as the publisher.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final, NamedTuple
from zoneinfo import ZoneInfo

from consilium.appkit import fhir_problems
from consilium.applications.directory.contract import LISTING_BYTES_MAX
from consilium.applications.directory.errors import BAD_LISTING
from consilium.client import IDENTITY_SYSTEM
from consilium.formats import code_systems, money, parts, read_json, strict, terminology, values
from consilium.ledger.api import Refused

TYPES: Final = (
    *("Endpoint", "HealthcareService", "InsurancePlan", "Location", "Organization"),
    *("OrganizationAffiliation", "Practitioner", "PractitionerRole"),
)
PLAN_NET: Final = "http://hl7.org/fhir/us/davinci-pdex-plan-net"
TIME_ZONE: Final = "urn:consilium:directory:time-zone"
PRICE: Final = "urn:consilium:directory:price"
DOCUMENT_SYSTEM: Final = "urn:consilium:document"
DEPTH_MAX: Final = 32
VALUES_MAX: Final = 200_000
COMBINATIONS_MAX: Final = 5_000
"""The limit on combinations of a service, a location and a clinician."""
REGIONS_MAX: Final = 64

Resource = dict[str, Any]
Resources = dict[str, Resource]
"""A listing's resources by relative reference, such as `Location/main`."""

_ID: Final = re.compile(r"[A-Za-z0-9.-]{1,64}")
_REGION: Final = re.compile(r"[A-Z]{2}(-[A-Z0-9]{1,3})?")


class Price(NamedTuple):
    """A service's billing code as `system|code`, and its price in minor units."""

    code: str
    units: int
    currency: str


def read(raw: bytes) -> Resources:
    """Validate a listing, and make its references relative. Raises Refused `directory.bad_listing`."""
    if len(raw) > LISTING_BYTES_MAX:
        raise BAD_LISTING(f"the listing has {len(raw)} bytes; the limit is {LISTING_BYTES_MAX}")
    try:
        bundle = read_json(raw, DEPTH_MAX, VALUES_MAX)
    except Refused as refusal:
        raise BAD_LISTING(refusal.words) from None
    is_bundle = isinstance(bundle, dict) and bundle.get("resourceType") == "Bundle"
    if not is_bundle or not isinstance(bundle.get("entry"), list):
        raise BAD_LISTING("expected a Bundle with entries")
    resources: Resources = {}
    references_by_alias: dict[str, str] = {}
    for index, entry in enumerate(bundle["entry"]):
        try:
            resource = _validate_entry(entry)
        except Refused as refusal:
            raise BAD_LISTING(f"entry[{index}]: {refusal.detail}") from None
        if (reference := reference_to(resource)) in resources:
            raise BAD_LISTING(f"entry[{index}]: {reference} appears twice")
        resources[reference] = resource
        references_by_alias[reference] = references_by_alias[str(entry.get("fullUrl", reference))] = reference
    if not of_type(resources, "HealthcareService"):
        raise BAD_LISTING("the listing has no HealthcareService")

    def resolve(target_reference: str) -> str:
        if target_reference not in references_by_alias and not target_reference.startswith(
            ("http://", "https://")
        ):
            raise BAD_LISTING(f"the reference {target_reference[:80]!r} does not match any entry")
        return references_by_alias.get(target_reference, target_reference)

    resources = {reference: with_references(resource, resolve) for reference, resource in resources.items()}
    _require_limits(resources)
    return resources


def _require_limits(resources: Resources) -> None:
    location_counts = [
        len(service.get("location", ())) for service in of_type(resources, "HealthcareService")
    ]
    for role in of_type(resources, "PractitionerRole"):
        services = linked(resources, role, "healthcareService")
        location_counts += [
            max(len(service.get("location", ())), len(role.get("location", ()))) for service in services
        ]
    if sum(count or 1 for count in location_counts) > COMBINATIONS_MAX:
        raise BAD_LISTING(
            f"the listing has more than {COMBINATIONS_MAX} combinations of service, location and clinician"
        )
    if len({region_of(location) for location in of_type(resources, "Location")}) > REGIONS_MAX:
        raise BAD_LISTING(f"the listing has locations in more than {REGIONS_MAX} regions")
    for location in of_type(resources, "Location"):
        for extension in location.get("extension", ()):
            if extension.get("url") == TIME_ZONE and not _is_time_zone(extension.get("valueCode", "")):
                raise BAD_LISTING("a location's time zone must be an IANA name, such as Europe/Berlin")


def _is_time_zone(name: str) -> bool:
    try:
        ZoneInfo(name)
    except KeyError, ValueError, OSError:
        return False
    return True


def _validate_entry(entry: Any) -> Resource:
    resource = entry.get("resource") if isinstance(entry, dict) else None
    if not isinstance(resource, dict) or resource.get("resourceType") not in TYPES:
        raise BAD_LISTING(f"a listing is public, and may contain only {', '.join(TYPES)}")
    if resource.pop("text", None) is not None:
        strict.note("Narratives are not published, because they are HTML.")
    _capitalise_currencies(resource)
    if problems := fhir_problems(resource):
        raise BAD_LISTING(problems[0])
    if unsupported_keys := {"contained", "implicitRules", "modifierExtension"}.intersection(
        key for element in values.objects(resource) for key in element
    ):
        raise BAD_LISTING(f"`{min(unsupported_keys)}` is not supported")
    resource.setdefault("id", str(entry.get("fullUrl", "")).removeprefix("urn:uuid:").rpartition("/")[2])
    if not _ID.fullmatch(resource["id"]):
        raise BAD_LISTING("the resource needs an id of at most 64 letters, digits, dots and hyphens")
    if resource["resourceType"] == "Practitioner" and identity_of(resource) is None:
        raise BAD_LISTING(f"a Practitioner needs their ledger id as an identifier of {IDENTITY_SYSTEM}")
    if identifier_of(resource, DOCUMENT_SYSTEM) and plan_of(resource) is None:
        raise BAD_LISTING(f"an identifier of {DOCUMENT_SYSTEM} must be a digest of 64 hexadecimal digits")
    if resource["resourceType"] == "Location" and (missing_details := missing_contact_details(resource)):
        strict.note(
            f"The location {resource['id']} has no {' or '.join(missing_details)}, so the files of $bulk-publish "
            "leave it and its slots out."
        )
    price_of(resource)
    return resource


def missing_contact_details(location: Resource) -> list[str]:
    """Return the elements that SMART Scheduling Links requires and that a Location lacks."""
    return [element for element in ("name", "address", "telecom") if not location.get(element)]


def with_references(json_value: Any, map_reference: Callable[[str], str | None]) -> Any:
    """Return a copy of a JSON value in which `map_reference` has replaced each FHIR reference.

    If it returns None, the Reference is replaced by the text "Not listed".
    """

    def with_reference(element: Any) -> Any:
        if not isinstance(element, dict) or not isinstance(element.get("reference"), str):
            return element
        new_reference = map_reference(element["reference"])
        return {"display": "Not listed"} if new_reference is None else element | {"reference": new_reference}

    return values.rewritten(json_value, with_reference)


def reference_to(resource: Mapping[str, Any]) -> str:
    """Return a resource's relative reference."""
    return f"{resource['resourceType']}/{resource['id']}"


def of_type(resources: Resources, resource_type: str) -> list[Resource]:
    """Return the resources of one type."""
    return [resource for resource in resources.values() if resource["resourceType"] == resource_type]


def linked(resources: Resources, resource: Resource, element_name: str) -> list[Resource]:
    """Return the listing's resources to which an element of `resource` refers.

    Only resources whose type matches the element's name are returned: `location` yields only Locations.
    """
    element_value = resource.get(element_name, [])
    target_references = (
        reference.get("reference")
        for reference in (element_value if isinstance(element_value, list) else [element_value])
    )
    return [
        resources[target_reference]
        for target_reference in target_references
        if target_reference in resources and target_reference.lower().startswith(f"{element_name.lower()}/")
    ]


def in_use(resources: Resources, day: str) -> Resources:
    """Return the resources that are active on an ISO date, without the services and roles of closed locations."""
    active_resources = {
        reference: resource for reference, resource in resources.items() if _is_active(resource, day)
    }

    def is_closed(resource: Resource) -> bool:
        location_references = {location.get("reference") for location in resource.get("location", ())}
        return bool(location_references) and all(
            location_reference in resources and location_reference not in active_resources
            for location_reference in location_references
        )

    return {
        reference: resource for reference, resource in active_resources.items() if not is_closed(resource)
    }


def _is_active(resource: Resource, day: str) -> bool:
    # A FHIR date may give only a year or a month, and the end of a period is inclusive.
    start, end = (resource.get("period", {}).get(name, "")[: len(day)] for name in ("start", "end"))
    is_current = start <= day and day[: len(end)] <= end
    return (
        is_current and resource.get("active", True) is True and resource.get("status", "active") == "active"
    )


def identifier_of(resource: Resource, system: str) -> str:
    """Return a resource's identifier in a system, or an empty string."""
    identifier_values = (
        identifier.get("value", "")
        for identifier in resource.get("identifier", ())
        if identifier.get("system") == system
    )
    return next(identifier_values, "")


def identity_of(practitioner: Resource) -> bytes | None:
    """Return a Practitioner's id on the ledger."""
    return _parse_hex(identifier_of(practitioner, IDENTITY_SYSTEM), 16)


def plan_of(plan: Resource) -> bytes | None:
    """Return the digest of the payer's document that an InsurancePlan names."""
    return _parse_hex(identifier_of(plan, DOCUMENT_SYSTEM), 32)


def _parse_hex(text: str, size: int) -> bytes | None:
    return bytes.fromhex(text) if re.fullmatch(f"[0-9a-fA-F]{{{2 * size}}}", text) else None


def price_of(service: Resource) -> Price | None:
    """Return a service's price, if it has one. Raises Refused `directory.bad_listing`."""
    prices = [extension for extension in service.get("extension", ()) if extension.get("url") == PRICE]
    if not prices:
        return None
    extensions_by_url = {extension.get("url"): extension for extension in prices[0].get("extension", ())}
    with suppress(KeyError, Refused):
        code, amount = extensions_by_url["code"]["valueCoding"], extensions_by_url["amount"]["valueMoney"]
        units = money.minor_units(str(amount["value"]), money.digits_of(amount["currency"]), by_program=True)
        if len(prices) == 1 and units >= 0 and re.fullmatch("[A-Z]{3}", amount["currency"]):
            return Price(f"{code['system']}|{code['code']}", units, amount["currency"])
    raise BAD_LISTING(
        "a service must have only one price, with a `code` (valueCoding) and an `amount` (valueMoney) of 0 or more"
    )


def _capitalise_currencies(resource: Resource) -> None:
    """Change a price's `usd` to `USD`, which FHIR requires."""
    for extension in parts(resource.get("extension")):
        for part in parts(extension.get("extension")):
            for amount in parts(part.get("valueMoney")):
                if isinstance(amount.get("currency"), str):
                    amount["currency"] = amount["currency"].upper()


def review_prices(resources: Resources) -> None:
    """Note each price of a listing that is about to be published. Raises `directory.bad_listing` for a doubtful one."""
    for service in of_type(resources, "HealthcareService"):
        if (price := price_of(service)) is None:
            continue
        digits, code = money.digits_of(price.currency), terminology.Code.parse(price.code)
        extensions = (part for extension in service["extension"] for part in extension.get("extension", ()))
        for part in extensions:
            if doubt := money.ambiguity(part.get("valueMoney", {}).get("value"), digits):
                raise BAD_LISTING(f"{reference_to(service)}: the price {doubt}; write it without a separator")
        if code_systems.code_ranges(*code):
            raise BAD_LISTING(
                f"{reference_to(service)}: a price needs one billing code, not a list or a range"
            )
        amount_text = f"{money.written(price.units, digits)} {price.currency}"
        strict.note(f"{reference_to(service)} costs {amount_text}, and is billed as {price.code}.")


def region_of(location: Resource) -> str:
    """Return a Location's ISO 3166 region, or an empty string if its address does not use those codes."""
    country, state = (location.get("address", {}).get(name, "").upper() for name in ("country", "state"))
    return next((region for region in (f"{country}-{state}", country) if _REGION.fullmatch(region)), "")
