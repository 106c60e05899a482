"""Apply a patient's blocks in one account to the accounts that staff have merged with it.

No wallet signs a merge, so nothing copies a block, and the gateway enforces the blocks of all accounts itself. The
ledger does not say which sensitive category a compartment holds, so a block of one covers all of them.
"""

from __future__ import annotations

from collections.abc import Collection
from enum import IntEnum

from consilium.contracts.access.decision import Question, decide
from consilium.contracts.access.facts import gather
from consilium.contracts.access.personal_denials import NO_CHART, OVERRIDING_BASES, blocked_compartments
from consilium.contracts.records import records
from consilium.gateway.core.requester import FhirRequester
from consilium.ledger.state import StateReader


class Extent(IntEnum):
    """The records that a block covers."""

    NONE = 0
    SENSITIVE = 1
    ALL = 2

    def covers(self, *, is_sensitive: bool) -> bool:
        """Return whether the block covers a record."""
        return self >= (Extent.SENSITIVE if is_sensitive else Extent.ALL)


def blocked_extent(
    blocked_party: bytes,
    other_accounts: Collection[bytes],
    requester: FhirRequester,
    patient: bytes,
    time_ms: int,
    state: StateReader,
) -> Extent:
    """Return what a patient's other accounts deny to a person or an institution by name.

    The requester's emergency or mandate for this account overrides the block, as it would override the account's own.
    """
    denied_ids = {
        compartment_id
        for account in other_accounts
        for compartment_id in blocked_compartments(
            state, blocked_party, account, requester.purpose, time_ms, even_without_chart=True
        )
    }
    if not denied_ids:
        return Extent.NONE
    facts = gather(state, requester.session.identity, patient, time_ms)
    if decide(Question(facts, NO_CHART, False, requester.purpose, time_ms)).basis in OVERRIDING_BASES:
        return Extent.NONE
    compartments = [records.COMPARTMENTS.get(state, compartment_id) for compartment_id in sorted(denied_ids)]
    is_general = any(compartment is None or compartment.general for compartment in compartments)
    return Extent.ALL if is_general else Extent.SENSITIVE
