"""For what purpose a single request is: an application that runs already need not get another token for each.

So a request may say in a header one of the purposes for which the application is registered, or that the glass is
broken. That opens nothing by itself: the ledger decides for this purpose, and logs it.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from consilium.contracts.access.emergency import EMERGENCY_PURPOSE
from consilium.contracts.kernel.purposes import covers
from consilium.gateway.core.requester import Asker
from consilium.ledger.errors import Refused

PURPOSE_HEADER: Final = "Purpose-Of-Use"


def for_purpose(asker: Asker, stated: str | None) -> Asker:
    """The asker with the purpose that a request states, if it states one. Raises Refused `gateway.bad_request`
    where it is neither the token's, nor one of the application's, nor one of an emergency."""
    purpose = (stated or asker.purpose).strip()
    if purpose == asker.purpose:
        return asker
    if purpose not in asker.purposes and not covers(EMERGENCY_PURPOSE, purpose):
        known = ", ".join(dict.fromkeys((*asker.purposes, "BTG")))
        raise Refused(
            "gateway.bad_request",
            f"{PURPOSE_HEADER}: {purpose[:16]!r}: the token is for {asker.purpose}; a request may state {known}",
        )
    return replace(asker, purpose=purpose)
