"""File standard FHIR resources in a patient's chart.

    (reference,) = await filing.file(context.database, "visit", encounter)

A resource names its patient as `Patient/<account in hex>`, and has an `id` that is unique within the application.
Filing that id again adds a version if the content differs, and otherwise changes nothing. The institution's staff see
the entry immediately. Its gateway records it on the ledger. Appointments, encounters, prescriptions and dispenses wait
for the next shuffled batch. Importing this module does not import SQLAlchemy.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

import msgspec

from consilium.appkit.cli.stores import LazyStore, StoreLocation
from consilium.formats import secret_codes
from consilium.formats.fhir.strict_json import parse_validated
from consilium.formats.fhir.values import parts
from consilium.ledger.errors import Refused

if TYPE_CHECKING:
    from consilium.database import Database, DatabaseTransaction

STORE: Final = "consilium.database.chart_entries"
"""The module to list in the `after` of a `StoreSchema` whose transactions call `add`."""
REMOVED_CODE: Final = "[code removed]"

_PATIENT: Final = re.compile(r"Patient/([0-9a-f]{32})")
_BASE64_ELEMENTS: Final = frozenset({"data", "hash", "valueBase64Binary"})
"""A part of their values could pass a code's check by chance."""
_encode: Final = msgspec.json.Encoder(decimal_format="number").encode


async def file(place: Database | StoreLocation, application: str, *resources: Mapping[str, Any]) -> list[str]:
    """File resources durably, all or none, and return their references in the charts, such as `Encounter/9f…`.

    A reference is empty if the patient has declined or erased the entry, or staff have retracted it. An invalid
    resource goes to the review queue. A secret code in any text, such as a prescription's, is replaced with
    `REMOVED_CODE`.

    Raises:
        Refused: `database.*`, or the errors of `require_institution` and `StoreLocation.open`.
    """
    require_institution(place)
    return await _store(place, application, resources, only_known=False)


async def update(
    place: Database | StoreLocation, application: str, *resources: Mapping[str, Any]
) -> list[str]:
    """File later states as `file` does, but skip each resource that has never been filed."""
    if isinstance(place, StoreLocation) and not place.is_in_node_folder:
        return [""] * len(resources)
    return await _store(place, application, resources, only_known=True)


def require_institution(place: Database | StoreLocation) -> None:
    """Raise Refused `cli.bad_value` unless a store is in a node's folder. Call it before the ledger operation."""
    if isinstance(place, StoreLocation) and not place.is_in_node_folder:
        raise Refused("cli.bad_value", "--file-in-chart needs the institution's folder as --node")


def add(
    transaction: DatabaseTransaction,
    application: str,
    *resources: Mapping[str, Any],
    only_known: bool = False,
) -> list[str]:
    """File resources within a write transaction, as `file` does, or with `only_known` as `update` does. This blocks.

    Raises ValueError if a resource has no `id` or names no patient.
    """
    from consilium.appkit.fhir_validation import fhir_problems
    from consilium.database import chart_entries

    references = []
    for resource in map(_without_codes, resources):
        if not isinstance(resource.get("id"), str):
            raise ValueError("a filed resource needs an id")
        name = chart_entries.Name(application, patient_of(resource), resource["resourceType"], resource["id"])
        is_skipped = only_known and chart_entries.find(transaction, name) is None
        chart_id = None
        if not is_skipped and transaction.without_erased(chart_entries.RESOURCES, [name.patient]):
            content = _encode(resource)
            problem = "; ".join(fhir_problems(parse_validated(content)))
            chart_id = chart_entries.add(transaction, name, content, problem)
        references.append("" if chart_id is None else f"{name.resource_type}/{chart_id.hex()}")
    return references


def has_declined(transaction: DatabaseTransaction, patient: bytes, resource_type: str) -> bool:
    """Return whether a patient has declined entries of a type here. Never show the result. This blocks."""
    from consilium.database import chart_entries

    return chart_entries.TOPICS.get(resource_type) in chart_entries.choice_of(transaction, patient).topics


async def _store(
    place: Database | StoreLocation,
    application: str,
    resources: tuple[Mapping[str, Any], ...],
    *,
    only_known: bool,
) -> list[str]:
    if not resources:
        return []
    if isinstance(place, StoreLocation):
        place = replace(place, path=place.path.with_name("chart_entries"))
    store = LazyStore(place, STORE)
    references = await store.run(
        lambda transaction: add(transaction, application, *resources, only_known=only_known), write=True
    )
    if any(references):
        await store.wait_until_backed_up()
    return references


def patient_of(resource: Mapping[str, Any]) -> bytes:
    """Return the account of a resource's patient. Raises ValueError if the resource names none."""
    actors = [participant.get("actor") for participant in parts(resource.get("participant"))]
    for reference in parts([resource.get("subject"), resource.get("patient"), *actors]):
        if match := _PATIENT.fullmatch(str(reference.get("reference"))):
            return bytes.fromhex(match[1])
    raise ValueError("a filed resource must refer to Patient/<account in hex>")


def _without_codes(value: Any) -> Any:
    if isinstance(value, str):
        return secret_codes.redact(value, REMOVED_CODE)
    if isinstance(value, Mapping):
        return {
            name: member if name in _BASE64_ELEMENTS else _without_codes(member)
            for name, member in value.items()
        }
    return [_without_codes(item) for item in value] if isinstance(value, list | tuple) else value
