"""Let a request override its token's purpose of use, so that an application needs only one token.

The header may name a purpose for which the application is registered, or break-glass. The header grants no access:
the ledger still decides on the request and logs its purpose.

In strict mode, staff must give a reason to open the chart of a patient whom they are not treating. Emergencies,
patients of a partner network and backend services are exempt. A FHIR Subscription gives its reason in
`Subscription.reason`.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from consilium.contracts.access.emergency import EMERGENCY_PURPOSE
from consilium.contracts.kernel.purposes import covers
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ledger.errors import Refused

PURPOSE_HEADER: Final = "Purpose-Of-Use"
REASON_HEADER: Final = "Access-Reason"
"""The header in which a staff member states why they open a chart (`staff.reasons`)."""
REASON_CHARS_MAX: Final = 200


def for_purpose(requester: FhirRequester, stated_purpose: str | None) -> FhirRequester:
    """Return the requester with the purpose that the request states, if any.

    Raises:
        Refused: `gateway.bad_request` unless it is the token's, the application's or an emergency purpose.
    """
    purpose = (stated_purpose or requester.purpose).strip()
    if purpose == requester.purpose:
        return requester
    if purpose not in requester.purposes and not covers(EMERGENCY_PURPOSE, purpose):
        allowed_purposes = ", ".join(dict.fromkeys((*requester.purposes, "BTG")))
        raise Refused(
            "gateway.bad_request",
            f"{PURPOSE_HEADER}: {purpose[:16]!r}: the token is for {requester.purpose}; "
            f"a request may state {allowed_purposes}",
        )
    return replace(requester, purpose=purpose)
