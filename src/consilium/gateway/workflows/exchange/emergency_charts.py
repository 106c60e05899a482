"""Show the accounts that an emergency search has found as one chart, although no link joins them.

The group belongs to one clinician, and an account counts only while that clinician's emergency for it lasts.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from consilium.client.certified_state import CertifiedState
from consilium.client.session import Session
from consilium.contracts.access.emergency import glasses_between
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import Database
from consilium.gateway.shared.state.expiring_map import ExpiringMap
from consilium.ledger.state import StateReader

GROUPED_ACCOUNTS_MAX: Final = 100_000
GROUP_LIFE_MS: Final = DAY_MS


class EmergencyCharts:
    """Stores the groups in the database, which all gateways share. The constructor blocks."""

    def __init__(self, institution: Session, database: Database) -> None:
        self._institution = institution
        self._database = database
        self._groups = ExpiringMap(
            database, "emergency accounts", list[bytes], GROUPED_ACCOUNTS_MAX, lambda: institution.clock_ms
        )

    async def store(self, clinician: bytes, accounts: Sequence[bytes]) -> None:
        """Note that these accounts are one person's. This replaces their earlier groups."""

        def add() -> None:
            until_ms = self._institution.clock_ms + GROUP_LIFE_MS
            with self._database.write():
                for account in accounts:
                    self._groups.add(
                        (clinician + account).hex(), list(map(bytes, accounts)), until_ms, account
                    )

        await self._database.run(add)

    async def group_of(self, clinician: bytes, account: bytes) -> list[bytes]:
        """Return the accounts that the clinician's earlier search has found together with this one."""
        return await self._database.query(self._groups.find, (clinician + account).hex()) or []

    async def other_accounts(self, clinician: bytes, account: bytes) -> list[bytes]:
        """Return the other accounts of an account's group for which the clinician has an active emergency."""
        group, now_ms = await self.group_of(clinician, account), self._institution.clock_ms

        def declared(state: StateReader) -> list[bytes]:
            return [
                other
                for other in group
                if other != account
                and any(now_ms < glass.not_after for _, glass in glasses_between(state, other, clinician))
            ]

        return await CertifiedState(self._institution.rpc).judge(declared) if len(group) > 1 else []
