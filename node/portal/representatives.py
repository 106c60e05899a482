"""Keep a gateway's requests for sensitive categories from a patient's representatives.

For example, a doctor orders an HIV test for a teenager, and the gateway asks for access to the result. Her guardian
must not learn of that request. A person's request stays visible, because it says nothing about which records exist.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from consilium.client.rpc.results import EventAt
from consilium.contracts.access.accounting import DECIDED, RELEASED, AccessDecided, RecordsReleased
from consilium.contracts.kernel.compartments import is_general
from consilium.ledger import codec
from consilium.ledger.execution import EVENT_BYTES_MAX, Event
from consilium.ledger.state import StateReader
from consilium.node.portal.access import Credentials, is_representative


async def visible_events(
    state: Callable[[], StateReader], credentials: Credentials, subject: bytes | None, page: list[EventAt]
) -> list[EventAt]:
    """Return a page of a subject's events, without those requests if the caller is her representative."""

    def select() -> list[EventAt]:
        newest_state = state()
        if not is_representative(credentials, subject, newest_state):
            return page
        return [row for row in page if not _is_sensitive_request(newest_state, row.event)]

    return (
        await asyncio.to_thread(select)
        if any(row.event.kind in (DECIDED.name, RELEASED.name) for row in page)
        else page
    )


def _is_sensitive_request(state: StateReader, event: Event) -> bool:
    if (
        event.kind == RELEASED.name
    ):  # It names its request, and her accounting hides it from a representative too.
        return not is_general(state, codec.decode(event.data, RecordsReleased, EVENT_BYTES_MAX).compartment)
    if event.kind != DECIDED.name:
        return False
    decision = codec.decode(event.data, AccessDecided, EVENT_BYTES_MAX)
    return decision.automated and not any(
        line.compartment is not None and is_general(state, line.compartment) for line in decision.lines
    )
