"""The requests and the discovery document of CDS Hooks.

`fhirServer` and `fhirAuthorization` are never read, because the caller chooses that address.

Source: HL7 CDS Hooks 2.0; the hooks patient-view, order-select and order-sign.
"""

from __future__ import annotations

from typing import Annotated, Any, Final, Literal

import msgspec
from msgspec import Meta

from consilium.formats.fhir import values
from consilium.ledger.errors import Refused

ROOT: Final = "/cds-services"
PATIENT_VIEW: Final = "patient-view"
ORDER_SELECT: Final = "order-select"
ORDER_SIGN: Final = "order-sign"
ORDERS_MAX: Final = 200
FEEDBACK_MAX: Final = 128
REASONS_MAX: Final = 10
COMMENT_CHARS_MAX: Final = 2_000

_ORDER_CHECKS: Final = (
    "allergies, duplicate therapy, interactions and drug-gene results in the network's chart."
)
_SERVICES: Final = {
    PATIENT_VIEW: (
        "Review the patient's chart",
        "Reports drug allergies, conflicts among current medications, and overdue screening and vaccinations.",
    ),
    ORDER_SELECT: ("Check the selected orders", f"Checks the selected medications against {_ORDER_CHECKS}"),
    ORDER_SIGN: ("Check the orders before signing", f"Checks all draft medications against {_ORDER_CHECKS}"),
}
_PREFETCH: Final = {
    "patient": "Patient/{{context.patientId}}",
    "allergies": "AllergyIntolerance?patient={{context.patientId}}",
    "orders": "MedicationRequest?patient={{context.patientId}}&status=active&_include=MedicationRequest:medication",
    "statements": "MedicationStatement?patient={{context.patientId}}&status=active",
}
DISCOVERY: Final = {
    "services": [
        {
            "id": hook,
            "hook": hook,
            "title": title,
            "description": description,
            "prefetch": _PREFETCH,
            "usageRequirements": "The caller must be a registered application. This is not a certified medical device.",
        }
        for hook, (title, description) in _SERVICES.items()
    ]
}

Name = Annotated[str, Meta(min_length=1, max_length=512)]


class HookContext(msgspec.Struct, frozen=True, rename="camel"):
    """The context of the three hooks."""

    patient_id: Name
    user_id: Annotated[str, Meta(max_length=512)] = ""
    draft_orders: dict[str, Any] | None = None
    selections: Annotated[list[Name], Meta(max_length=ORDERS_MAX)] | None = None


class HookRequest(msgspec.Struct, frozen=True, rename="camel"):
    """A call of a service."""

    hook: Name
    hook_instance: Name
    context: HookContext
    prefetch: dict[str, Any] | None = None

    def prefetched(self, resource_type: str) -> list[dict[str, Any]]:
        """Return the prefetched resources of a type."""
        resources = (
            resource
            for prefetch_result in (self.prefetch or {}).values()
            for resource in values.resources(prefetch_result)
        )
        return [resource for resource in resources if resource.get("resourceType") == resource_type]

    def drafts(self, service: str) -> list[dict[str, Any]]:
        """Check the request for a service, and return its draft resources. Raises Refused `gateway.bad_request`."""
        bundle = self.context.draft_orders
        if self.hook != service:
            raise _bad_request(f"hook: this service expects {service}")
        if service == PATIENT_VIEW:
            return []
        if bundle is None or bundle.get("resourceType") != "Bundle":
            raise _bad_request("context.draftOrders: expected a Bundle")
        entries, resources = bundle.get("entry", []), values.resources(bundle)
        is_typed = all(isinstance(resource.get("resourceType"), str) for resource in resources)
        if not isinstance(entries, list) or len(entries) != len(resources) or not is_typed:
            raise _bad_request(
                "context.draftOrders.entry: expected a list in which each entry has a resource"
            )
        if len(resources) > ORDERS_MAX:
            raise _bad_request(
                f"context.draftOrders: at most {ORDERS_MAX} resources can be checked in one request"
            )
        return resources

    def selected_references(self) -> set[str] | None:
        """Return the references of the selected orders, or None for all. Raises Refused `gateway.bad_request`."""
        if self.hook != ORDER_SELECT:
            return None
        if not self.context.selections:
            raise _bad_request("context.selections: expected the references of the selected orders")
        references_by_name: dict[str, str] = {}
        for entry in values.parts((self.context.draft_orders or {}).get("entry")):
            for resource in values.parts(entry.get("resource")):
                reference = f"{resource.get('resourceType')}/{resource['id']}" if resource.get("id") else ""
                references_by_name |= dict.fromkeys((reference, values.text(entry.get("fullUrl"))), reference)
        if unknown_selections := [
            selection for selection in self.context.selections if selection not in references_by_name
        ]:
            raise _bad_request(f"context.selections: {unknown_selections[0][:100]} is not in draftOrders")
        return {references_by_name[selection] for selection in self.context.selections}


class Coding(msgspec.Struct, frozen=True, omit_defaults=True):
    """A coded reason."""

    code: Name
    system: Name | None = None
    display: Name | None = None


class OverrideReason(msgspec.Struct, frozen=True, rename="camel"):
    """Why a clinician did not follow a card."""

    reason: Coding | None = None
    user_comment: Annotated[str, Meta(max_length=COMMENT_CHARS_MAX)] = ""


class Outcome(msgspec.Struct, frozen=True, rename="camel"):
    """What a clinician did with a card. Epic's guide spells the specification's `overrideReason` as
    `overrideReasons`.
    """

    card: Name
    outcome: Literal["accepted", "overridden"]
    outcome_timestamp: Name
    override_reason: OverrideReason | None = None
    override_reasons: (
        OverrideReason | Annotated[list[OverrideReason], Meta(max_length=REASONS_MAX)] | None
    ) = None

    def __post_init__(self) -> None:
        """Merge the reasons under both names into `override_reason`. Further coded reasons become comments."""
        plural = self.override_reasons if isinstance(self.override_reasons, list) else [self.override_reasons]
        reasons = list(filter(None, (self.override_reason, *plural)))
        codings = list(dict.fromkeys(reason.reason for reason in reasons if reason.reason))
        comments = [coding.display or coding.code for coding in codings[1:]]
        comments += dict.fromkeys(filter(None, (reason.user_comment.strip() for reason in reasons)))
        if reasons:
            merged_reason = OverrideReason(next(iter(codings), None), ". ".join(comments))
            msgspec.structs.force_setattr(self, "override_reason", merged_reason)


class Feedback(msgspec.Struct, frozen=True):
    """The body of a feedback request. `batched` files the overrides together with the prescriptions' entries."""

    feedback: Annotated[list[Outcome], Meta(min_length=1, max_length=FEEDBACK_MAX)]
    batched: bool = False


def _bad_request(reason: str) -> Refused:
    return Refused("gateway.bad_request", reason)
