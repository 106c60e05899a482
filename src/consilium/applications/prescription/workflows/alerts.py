"""Check the orders of `prescription issue` against the patient's chart before any of them is issued."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import msgspec

from consilium.appkit import Node, advise
from consilium.applications.prescription.errors import CRITICAL_ALERT
from consilium.applications.prescription.formats.fhir_values import document_of
from consilium.applications.prescription.formats.orders import Ordered
from consilium.applications.prescription.model.document import (
    NAMES_MAX,
    OVERRIDE_PREFIX,
    WORD_CHARS_MAX,
    Prescription,
    account_of,
)
from consilium.client import Session, Wallet
from consilium.formats import decision_support, in_a_line, terminology
from consilium.ledger.api import Refused

REASON_CHARS_MAX: Final = WORD_CHARS_MAX - len(OVERRIDE_PREFIX)
_NO_ACCOUNT: Final = (
    "The order does not name the patient's account. Give it with --patient, or for a file with --chart."
)


def reason(text: str) -> str:
    """Check the reason for an override. Raises Refused `cli.bad_value`."""
    if not 0 < len(text.strip()) <= REASON_CHARS_MAX:
        raise Refused("cli.bad_value", f"give a reason of 1 to {REASON_CHARS_MAX} characters")
    return in_a_line(text.strip())


async def check(
    session: Session,
    node: Node,
    doctor: Wallet,
    orders: Sequence[Ordered],
    account: bytes | None,
    tables: terminology.Tables,
) -> list[decision_support.Card]:
    """Check the orders against their patients' charts, and return the decision support cards. `account` is the patient
    of the orders that name none.

    Raises Refused `cli.bad_value` if an order names another account.
    """
    resources_by_patient: dict[bytes | None, list[dict[str, Any]]] = {}
    for position, order in enumerate(orders):
        order_account = account_of(order.prescription.patient)
        if account is not None and order_account not in (None, account):
            raise Refused("cli.bad_value", "--chart: the order is for another patient")
        resources_by_patient.setdefault(order_account or account, []).extend(
            order_resources(order.prescription, _order_id(position))
        )
    cards = []
    for patient, resources in resources_by_patient.items():
        if patient is None:
            cards += decision_support.not_checked(_NO_ACCOUNT)
        else:
            doctor_session = Session(session.rpc, session.genesis, doctor, clock_ms=lambda: session.clock_ms)
            cards += await advise(doctor_session, patient, resources, tables, node)
    return cards


def with_override(
    orders: Sequence[Ordered], cards: Sequence[decision_support.Card], override_reason: str | None
) -> Sequence[Ordered]:
    """Add the reason to each order with a critical alert, so that the prescriber signs it and the pharmacist sees it.

    Raises Refused `prescription.critical_alert` if there is such an order and no reason.
    """
    critical_alerts_by_order = {card.order: card.summary for card in cards if card.indicator == "critical"}
    if critical_alerts_by_order and override_reason is None:
        raise CRITICAL_ALERT("; ".join(critical_alerts_by_order.values()))
    updated_orders = list(orders)
    for position, order in enumerate(orders):
        if f"MedicationRequest/{_order_id(position)}" in critical_alerts_by_order:
            # The last entry is reserved for the reason why an order is not a duplicate.
            rules = (*order.limits.rules[: NAMES_MAX - 2], f"{OVERRIDE_PREFIX}{override_reason}")
            updated_orders[position] = order._replace(
                limits=msgspec.structs.replace(order.limits, rules=rules)
            )
    return updated_orders


def _order_id(position: int) -> str:
    return f"order-{position + 1}"


def order_resources(prescription: Prescription, resource_id: str) -> list[dict[str, Any]]:
    """Return a prescription's MedicationRequest with a new id, and the Medications to which it refers."""
    document = document_of(prescription.bundle)
    requests = document.of("MedicationRequest")
    request = next((resource for resource in requests if resource.id == prescription.request), requests[0])
    order = {**request.value, "id": resource_id}
    if (medication := document.follow(order.get("medicationReference"), request)) is None:
        return [order]
    order["medicationReference"] = {"reference": f"Medication/{resource_id}"}
    return [
        order,
        {**medication.value, "id": resource_id},
        *(medication_resource.value for medication_resource in document.of("Medication")),
    ]
