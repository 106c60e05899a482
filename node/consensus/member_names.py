"""Read the names of institutions that were admitted by vote.

Founders' names come from their founding cards. A later member gives its card to only one institution, so the others
take its name from the accepted proposal.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from consilium.contracts.kernel import keys
from consilium.contracts.network import ballot
from consilium.ledger import codec
from consilium.ledger.execution import EVENT_BYTES_MAX, Event
from consilium.ledger.state import StateReader


def names_from_events(events: Iterable[Event], state: StateReader) -> dict[bytes, str]:
    """Return the names, by validator key, of the members that a block's votes admitted."""
    names_by_key: dict[bytes, str] = {}
    for event in events:
        if event.kind in (ballot.VOTED.name, ballot.PROPOSED.name):
            vote_event = codec.decode(event.data, ballot.VoteCounted, EVENT_BYTES_MAX)
            names_by_key.update(_admitted_name(ballot.PROPOSALS.get(state, vote_event.proposal)))
    return names_by_key


def names_from_state(rows: Iterator[tuple[bytes, bytes, bytes]]) -> dict[bytes, str]:
    """Return the names, by validator key, of all admitted members in these state rows."""
    names_by_key: dict[bytes, str] = {}
    for _, key, value in rows:
        if key[:1] == keys.PROPOSAL:
            names_by_key.update(_admitted_name(ballot.PROPOSALS.decode(value)))
    return names_by_key


def _admitted_name(proposal: ballot.Proposal | None) -> dict[bytes, str]:
    if proposal is None or proposal.outcome != "accepted":
        return {}
    change = proposal.change
    if not isinstance(change, ballot.AdmitMember) or change.validator is None:
        return {}
    return {bytes(change.validator): change.name}
