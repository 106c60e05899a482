"""List the network's institutions without reading the patients' enrolments."""

from __future__ import annotations

from typing import Final

from consilium.contracts.people.identity import ENROLLED, INSTITUTION, Enrolled
from consilium.ledger import codec
from consilium.ledger.execution import EVENT_BYTES_MAX
from consilium.node.stores.event_search import Query, find_events
from consilium.storage.chain import ChainStore, Place

EVENTS_PAGE: Final = 1_000
_UNSPONSORED: Final = Query((ENROLLED.name,), has_single_subject=True)
"""The enrolment of a patient or a practitioner has their sponsor as a second subject."""


def institutions_in(chain: ChainStore) -> list[bytes]:
    """Return the institutions' ids in the order in which they joined. This blocks, and raises like `chain.events`."""
    enrolments: list[Enrolled] = []
    position: Place | None = Place(-1, -1)
    while position is not None:
        page, position = find_events(chain, _UNSPONSORED, position, EVENTS_PAGE)
        enrolments += [codec.decode(event.data, Enrolled, EVENT_BYTES_MAX) for _, event in page]
    return [enrolment.identity for enrolment in enrolments if enrolment.kind == INSTITUTION]
