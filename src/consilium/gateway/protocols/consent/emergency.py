"""Start break-glass access from an application, as a draft that two licensed people must sign.

The endpoint holds only the practitioner's session key, not the keys bound to their licences. The second person
signs the draft (`consilium attestation sign`), and the practitioner submits it (`consilium attestation submit`).
Requests with the purpose BTG are then allowed until the emergency ends.
"""

from __future__ import annotations

import base64
from typing import Any, Final, get_args

from consilium.client.operations.charts.accounting_export import instant
from consilium.client.operations.consent import emergency
from consilium.client.operations.identity import attestation
from consilium.client.operations.network import credentials
from consilium.contracts.access.emergency import Reason
from consilium.contracts.kernel.settings import DEFAULTS, SETTINGS
from consilium.gateway.shared.core.purpose import PURPOSE_HEADER
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ingest.consent.actors import identity_in
from consilium.ingest.validation.periods import moment
from consilium.ledger.errors import Refused

REASONS: Final[tuple[Reason, ...]] = get_args(Reason)
HOUR_MS: Final = 3_600_000
"""The default duration of emergency access."""
NEXT_STEPS: Final = (
    "The second person reads and signs the draft: consilium attestation sign DRAFT --wallet SECOND",
    "You submit it, with the key that your licence is bound to: "
    "consilium attestation submit DRAFT --node NODE --wallet YOURS",
    f"Then repeat the request with the header {PURPOSE_HEADER}: {emergency.PURPOSE}",
)


async def declaration(requester: FhirRequester, patient: bytes, parameters: object) -> dict[str, Any]:
    """Return FHIR Parameters with a draft emergency declaration, its description and the next steps.

    `parameters` has the `reason`, the `second` person (`Practitioner/…`) and an optional `until`.

    Raises:
        Refused: `gateway.bad_request`, or `credential.unknown` if either person has no licence bound to a key.
    """
    values_by_name = _parameter_values(parameters)
    reason = next(
        (allowed_reason for allowed_reason in REASONS if allowed_reason == values_by_name.get("reason")), None
    )
    if reason is None:
        raise Refused("gateway.bad_request", f"reason must be one of {', '.join(REASONS)}")
    second_person = identity_in(str(values_by_name.get("second")))
    session = requester.session
    if second_person is None or second_person == session.identity:
        raise Refused(
            "gateway.bad_request", "second: expected a reference to another practitioner, as Practitioner/ID"
        )
    now_ms = await session.tip_ms()
    longest_ms = (await session.state(SETTINGS) or DEFAULTS).glass_ms_max
    until_ms = now_ms + min(HOUR_MS, longest_ms)
    if "until" in values_by_name:
        until_ms = _instant(str(values_by_name["until"]))
    if not now_ms < until_ms <= now_ms + longest_ms:
        raise Refused("gateway.bad_request", f"until: at most {longest_ms // 60_000} minutes from now")
    body = emergency.declaration(
        patient,
        reason,
        await credentials.licence_of(session, session.identity),
        until_ms,
        await credentials.licence_of(session, second_person),
    )
    draft = attestation.drafted(session, "emergency.declare", body)
    file = {
        "resourceType": "Binary",
        "contentType": "application/json",
        "data": base64.b64encode(attestation.draft_to_json(draft)).decode("ascii"),
    }
    return {
        "resourceType": "Parameters",
        "parameter": [
            {"name": "emergency", "valueString": body.glass.hex()},
            {"name": "until", "valueInstant": instant(until_ms)},
            *({"name": "says", "valueString": sentence} for sentence in attestation.describe_draft(draft)),
            *({"name": "next", "valueString": step} for step in NEXT_STEPS),
            {"name": "draft", "resource": file},
        ],
    }


def _parameter_values(body: object) -> dict[str, Any]:
    """Return the parameter values by name, with references as strings."""
    values_by_name: dict[str, Any] = {}
    parameters = body if isinstance(body, dict) else {}
    parameter_list = parameters.get("parameter")
    for parameter in parameter_list if isinstance(parameter_list, list) else []:
        if not isinstance(parameter, dict):
            continue
        value = next((value for name, value in parameter.items() if name.startswith("value")), None)
        if (name := str(parameter.get("name"))) in values_by_name or name not in (
            "reason",
            "second",
            "until",
        ):
            raise Refused(
                "gateway.bad_request", f"{name[:100]}: give only reason, second and until, once each"
            )
        values_by_name[name] = value.get("reference") if isinstance(value, dict) else value
    if parameters.get("resourceType") != "Parameters" or not values_by_name:
        raise Refused(
            "gateway.bad_request", "the body must be a Parameters resource with `reason` and `second`"
        )
    return values_by_name


def _instant(time_text: str) -> int:
    try:
        return moment(time_text).start_ms or 0
    except (ValueError, OverflowError) as error:
        raise Refused("gateway.bad_request", f"until: {error}") from None
