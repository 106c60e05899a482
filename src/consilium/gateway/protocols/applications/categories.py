"""Determine which sensitivity categories of a patient's data in an application a requester may not see."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from consilium.appkit.managed_sessions import managed_session
from consilium.appkit.route_context import JobContext
from consilium.appkit.sensitivity import UNCLASSIFIED
from consilium.client.operations.charts.scope import scope_of
from consilium.client.operations.records.records import class_map_from
from consilium.contracts.kernel import classes
from consilium.gateway.protocols.patient_apps.guests import GuestSession
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.token_limits import covered_patients
from consilium.ledger.errors import Refused


async def withheld_categories(
    context: JobContext,
    gate: Gate,
    requester: FhirRequester,
    patients: Collection[bytes],
    resource_type: str | None,
) -> dict[bytes, frozenset[int]]:
    """Return the withheld categories of each patient who has any. Raises Refused `gateway.unreachable`."""
    covered = set(covered_patients(requester, patients))
    limited = await gate.limited_patients(requester, covered)
    hidden = (set(patients) - covered) | await gate.hidden_patients(requester, limited)
    # The route's permission comes from one of the roles, whichever purpose the request states.
    access = requester.access.for_purpose("")
    withheld_by_roles = frozenset(
        category
        for category in classes.CLASSES
        if resource_type is not None and not access.may_read(resource_type, [category])
    )
    withheld_by_patient = {}
    for patient in patients:
        withheld = withheld_by_roles
        if patient in hidden:
            withheld = frozenset(classes.CLASSES)
        elif requester.is_patient_app:
            withheld |= await _not_shared(requester, patient)
        elif patient in limited:
            limit = await gate.merged_limit(requester, patient)
            is_blocked_by_merge = limit is not None and bool(limit.merged_block)
            withheld |= UNCLASSIFIED if is_blocked_by_merge else await _denied(context, requester, patient)
        if withheld:
            withheld_by_patient[patient] = withheld
    return withheld_by_patient


async def _not_shared(requester: FhirRequester, patient: bytes) -> frozenset[int]:
    """Return the categories that a patient has not shared with their own application."""
    session = requester.session
    scope = await scope_of(session, requester.purpose, patient, wait=False)
    permitted = scope.permitted - scope.conditional
    known_categories = session.categories if isinstance(session, GuestSession) else {}
    shared = {category for compartment, category in known_categories.items() if compartment in permitted}
    if permitted.issuperset(scope.sensitive):
        shared |= UNCLASSIFIED
    if scope.has_all_general:
        shared.add(classes.GENERAL)
    return frozenset(classes.CLASSES) - shared


async def _denied(context: JobContext, requester: FhirRequester, patient: bytes) -> frozenset[int]:
    """Return the sensitive categories that a patient has denied to the requester.

    The ledger does not show a compartment's category. Unless the institution manages the patient's wallet, a denial of
    one category therefore withholds all sensitive data, as it does for the records that such an institution writes.
    """
    if not (categories := await _categories_by_compartment(context, patient)):
        return UNCLASSIFIED
    scope = await scope_of(requester.session, requester.purpose, patient, wait=False)
    return frozenset(categories[compartment] for compartment in scope.denied) or UNCLASSIFIED


async def _categories_by_compartment(context: JobContext, patient: bytes) -> Mapping[bytes, int]:
    try:
        if (session := await managed_session(context, patient)) is None:
            return {}
        class_map = await class_map_from(session, session.wallet)
    except Refused:  # The wallet has a private passphrase, or cannot derive the map.
        return {}
    return {entry.compartment: entry.class_code for entry in class_map.entries}
