"""The lifetime of a staff member's offline access. It continues after logout, but ends with their employment or
licence.

Source: SMART App Launch 2.2.0, scopes-and-launch-context.html#scopes-for-requesting-a-refresh-token.
"""

from __future__ import annotations

from typing import Final

from consilium.client.certified_state import CertifiedState
from consilium.client.session import Session
from consilium.contracts.people import identity, licences
from consilium.gateway.protocols.smart.store import DAY_MS
from consilium.ledger.state import StateReader

OFFLINE_GRANT_MS: Final = 366 * DAY_MS
"""After this time the user must log in again, however often the application refreshes its token."""
OFFLINE_REFRESH_MS: Final = 92 * DAY_MS
"""An unused refresh token lasts for three calendar months."""


async def has_left(institution: Session, practitioner: bytes) -> bool:
    """Return whether a practitioner is suspended or has lost their licence. Raises Refused `rpc.*`."""
    time_ms = institution.clock_ms

    def is_suspended_or_unlicensed(state: StateReader) -> bool:
        is_suspended = identity.standing(state, practitioner) == "identity.suspended"
        return is_suspended or licences.has_lapsed(state, practitioner, time_ms)

    return await CertifiedState(institution.rpc).judge(is_suspended_or_unlicensed)
