"""Breaking the glass from an application: what it starts, two persons sign, each with the key that their licence names.

The endpoint has neither key, only that of the practitioner's shift. So it makes the declaration as a draft: the second
person signs it (`consilium attestation sign`), the practitioner submits it (`consilium attestation submit`), and from
then on requests with the purpose BTG are allowed, until the emergency ends.
"""

from __future__ import annotations

import base64
from collections.abc import Mapping
from typing import Any, Final, get_args

from consilium.client.operations.charts.accounting_export import instant
from consilium.client.operations.consent import emergency
from consilium.client.operations.identity import attestation
from consilium.client.operations.network import credentials
from consilium.contracts.access.emergency import Reason
from consilium.contracts.kernel.settings import DEFAULTS, SETTINGS
from consilium.gateway.consent.actors import identity_in
from consilium.gateway.core.purpose import PURPOSE_HEADER
from consilium.gateway.core.requester import Asker
from consilium.ingest.validation.periods import moment
from consilium.ledger.errors import Refused

REASONS: Final[tuple[Reason, ...]] = get_args(Reason)
HOUR_MS: Final = 3_600_000
"""So long an emergency opens, where the application does not say until when."""
NEXT: Final = (
    "The second person reads and signs the draft: consilium attestation sign DRAFT --wallet SECOND",
    "You submit it, with the key that your licence is bound to: "
    "consilium attestation submit DRAFT --node NODE --wallet YOURS",
    f"Then ask again with the header {PURPOSE_HEADER}: {emergency.PURPOSE}",
)


async def declaration(asker: Asker, patient: bytes, parameters: Mapping[str, Any]) -> dict[str, Any]:
    """FHIR Parameters with the draft of a declaration, what it says, and what to do with it.

    `parameters` name the `reason`, the `second` person (`Practitioner/…`) and, if they like, `until` when. Raises
    Refused `gateway.bad_request`; `credential.unknown` where one of both has no licence bound to a key.
    """
    given = _given(parameters)
    reason = next((one for one in REASONS if one == given.get("reason")), None)
    if reason is None:
        raise Refused("gateway.bad_request", f"reason: one of {', '.join(REASONS)}")
    second = identity_in(str(given.get("second")))
    session = asker.session
    if second is None or second == session.identity:
        raise Refused(
            "gateway.bad_request", "second: the other person's reference, Practitioner/ and their id"
        )
    now_ms = await session.tip_ms()
    longest_ms = (await session.state(SETTINGS) or DEFAULTS).glass_ms_max
    until_ms = now_ms + min(HOUR_MS, longest_ms)
    if "until" in given:
        until_ms = _instant(str(given["until"]))
    if not now_ms < until_ms <= now_ms + longest_ms:
        raise Refused("gateway.bad_request", f"until: at most {longest_ms // 60_000} minutes from now")
    body = emergency.declaration(
        patient,
        reason,
        await credentials.licence_of(session, session.identity),
        until_ms,
        await credentials.licence_of(session, second),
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
            *({"name": "says", "valueString": one} for one in attestation.describe_draft(draft)),
            *({"name": "next", "valueString": one} for one in NEXT),
            {"name": "draft", "resource": file},
        ],
    }


def _given(parameters: Mapping[str, Any]) -> dict[str, Any]:
    """The values by name. A reference is its text."""
    found: dict[str, Any] = {}
    listed = parameters.get("parameter")
    for one in listed if isinstance(listed, list) else []:
        if not isinstance(one, dict):
            continue
        value = next((value for name, value in one.items() if name.startswith("value")), None)
        found[str(one.get("name"))] = value.get("reference") if isinstance(value, dict) else value
    if parameters.get("resourceType") != "Parameters" or not found:
        raise Refused("gateway.bad_request", "the body is no Parameters with `reason` and `second`")
    return found


def _instant(text: str) -> int:
    try:
        return moment(text).start_ms or 0
    except (ValueError, OverflowError) as error:
        raise Refused("gateway.bad_request", f"until: {error}") from None
