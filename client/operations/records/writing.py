"""The right to write: who may record into a chart, and what becomes of entries that came without a reason.

What somebody wrote without a reason is confirmed or hidden by its bundle, as it was written: whoever names one of its
records decides on all of them.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from consilium.client.certified_state import CertifiedState
from consilium.client.operations.network.history import events_of
from consilium.client.rpc import Committed, RpcClient
from consilium.client.session import Session, new_id
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.network import rules
from consilium.contracts.records import records
from consilium.contracts.writing import reasons, writing
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

SHARED_VERSION_MIN: Final = 3
"""Of the shared rules: since then networks ask for reasons."""
INVITED_MS: Final = DAY_MS
"""How long an invitation stands: long enough for a large import."""


class UnfoundedLine(NamedTuple):
    """What an institution recorded without a reason in the present period, and until when it is stopped (0: never)."""

    institution: bytes
    written: int
    confirmed: int
    hidden: int
    stopping: tuple[bytes, ...]
    stopped_until_ms: int


async def order(
    session: Session, patient: bytes, author: bytes, not_after_ms: int
) -> tuple[bytes, Committed]:
    """Name who may record into a patient's chart until then: a laboratory, or whom the patient is referred to. By the
    patient, or by somebody whose institution has a reason to write itself. Returns the order's id."""
    body = writing.PlaceOrder(new_id(), patient, author, not_after_ms)
    return body.order, await session.act("writing.order", body)


async def invite(patient: Session, author: bytes) -> None:
    """Let an institution record now, as the patient who is there and opens the wallet for it. Nothing is said on the
    ledger where the institution has a reason already, or the network asks for none."""
    if await lacks_reason(patient, author, patient.identity):
        await order(patient, patient.identity, author, await patient.tip_ms() + INVITED_MS)


async def lacks_reason(session: Session, author: bytes, patient: bytes) -> bool:
    """Whether what an institution recorded for a patient at this moment would not be confirmed."""
    time_ms = await session.tip_ms()

    def judge(state: StateReader) -> bool:
        if rules.shared_version(state, time_ms) < SHARED_VERSION_MIN:
            return False
        return reasons.reason_of(state, author, patient, time_ms) == reasons.NO_REASON

    return await CertifiedState(session.rpc).judge(judge)


async def confirm(session: Session, record: bytes) -> Committed:
    """Confirm what came without a reason, as the patient or who speaks for the patient: the record's whole bundle."""
    known = await _known(session, record)
    return await session.act("writing.confirm", writing.Confirm(known.author, known.bundle))


async def hide(session: Session, record: bytes) -> Committed:
    """Hide what came without a reason, as `confirm`. Nothing is destroyed, and `confirm` brings it back."""
    known = await _known(session, record)
    return await session.act("writing.hide", writing.Hide(known.author, known.bundle))


async def stop(session: Session, author: bytes) -> Committed:
    """Say, as an institution that runs a validator, that another is to record nothing without a reason for a time."""
    return await session.act("writing.stop", writing.Stop(author))


async def unfounded(rpc: RpcClient) -> list[UnfoundedLine]:
    """The institutions that recorded without a reason in the present period or are stopped, most entries first."""
    time_ms = int((await rpc.status())["tip_time_ms"])
    kinds = (writing.WITHOUT_REASON.name, writing.STOPPED.name)
    named = {
        item.event.subjects[0 if item.event.kind == writing.STOPPED.name else 1]: None
        async for item in events_of(rpc, kinds, None)
    }
    lines = []
    for institution in named:
        raw, _ = await rpc.state(writing.UNFOUNDED.key(institution))
        known = None if raw is None else writing.UNFOUNDED.decode(raw)
        if known is None:
            continue
        until_ms = known.stopped_until_ms if time_ms < known.stopped_until_ms else 0
        if known.period != time_ms // writing.COUNTED_MS:
            known = writing.Unfounded(known.period, 0, 0, 0, [], until_ms)
        if known.written or until_ms:
            lines.append(
                UnfoundedLine(
                    institution, known.written, known.confirmed, known.hidden, tuple(known.stopping), until_ms
                )
            )
    return sorted(lines, key=lambda line: (-line.written, line.institution))


async def _known(session: Session, record: bytes) -> records.Record:
    known = await session.state(records.RECORDS, record)
    if known is None:
        raise Refused("writing.unknown", record.hex())
    return known
