"""Find the next time at which a reader's permissions change without an event.

For example, a patient blocks a hospital until noon. No transaction marks noon, so the open chart must know that time.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from consilium.client.certified_state import judge_in_rounds
from consilium.client.session import Session
from consilium.contracts.access.consent import DENY
from consilium.contracts.access.facts import gather
from consilium.ledger.state import StateReader

RECHECK_MS: Final = 1_000
"""How long a chart is kept if this machine's clock has passed a change that the ledger's time has not yet reached."""


async def next_change_ms(session: Session, patient: bytes, now_ms: int) -> int | None:
    """Return when a denial next begins or ends, or a permit or mandate begins.

    `now_ms` is the time at which the caller began to read the chart. The end of a permit does not count, because each
    decision already has its expiry.
    """
    since_ms = min(now_ms, await session.tip_ms())
    rule = partial(_next_change_ms, session.identity, patient, since_ms)
    change_ms = await judge_in_rounds(session.rpc.states, rule)
    return change_ms if change_ms is None or change_ms > now_ms else now_ms + RECHECK_MS


def _next_change_ms(reader: bytes, patient: bytes, since_ms: int, state: StateReader) -> int | None:
    facts = gather(state, reader, patient, since_ms)
    provisions = [provision for _, consent in facts.consents for provision in consent.provisions]
    times_ms = [
        *(provision.not_before for provision in provisions),
        *(provision.not_after for provision in provisions if provision.effect == DENY),
        *(mandate.not_before for _, mandate in facts.mandates),
    ]
    return min((time_ms for time_ms in times_ms if time_ms > since_ms), default=None)
