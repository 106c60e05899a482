"""What there is: free places at a clinic, a visit with what follows of it, and what a clinic has to settle."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final, Literal

from consilium.appkit import active_items_of as standing
from consilium.applications.visit import contract
from consilium.applications.visit.contract import MINUTE_MS, Offered, Visit
from consilium.client import CertifiedState, Session
from consilium.contracts.api import DAY_MS
from consilium.ledger.api import Refused, StateReader

DAYS_MAX: Final = 60
"""That are looked through at a time."""

Follows = Literal["agree", "come", "free", "owed", "say", "settle", "wait"]
"""What a visit waits for, and what follows of it:

    come     both sides join, from `opens_ms` on
    say      the clinician says what became of it
    wait     the patient can object, until a day is over
    settle   the clinic makes the facts, and gets the fee
    agree    nothing is owed, unless the patient agrees after all
    owed     all is settled, and the fee was owed, if there was one
    free     nothing is owed
"""


@dataclass(frozen=True, slots=True)
class Hours:
    """An offer of a clinic, and its id."""

    id: bytes
    offer: Offered

    def begins_ms(self, place: int) -> int:
        """When a place begins."""
        return self.offer.from_ms + place * self.offer.minutes * MINUTE_MS

    def free(self, time_ms: int) -> list[int]:
        """The places that can still be booked at that block time."""
        if self.offer.withdrawn:
            return []
        taken = self.offer.places
        return [at for at, one in enumerate(taken) if one is None and time_ms < self.begins_ms(at)]


@dataclass(frozen=True, slots=True)
class Found:
    """A visit in state, its id, and the hours that it is part of; None where these are gone."""

    id: bytes
    visit: Visit
    offer: Offered | None

    @property
    def fee(self) -> int:
        """In minor units of the offer's currency; 0 where there is none."""
        return 0 if self.offer is None else self.offer.fee

    @property
    def notice_ms(self) -> int:
        """Until when the patient can cancel without owing the fee."""
        return self.visit.from_ms - (self.offer.notice_ms if self.offer is not None and self.fee else 0)

    def is_late(self, time_ms: int) -> bool:
        """Whether a patient who cancels at that block time owes the fee."""
        return (
            self.fee > 0 and self.visit.state == "booked" and self.notice_ms <= time_ms < self.visit.from_ms
        )

    def was_cancelled_late(self, time_ms: int) -> bool:
        """Whether it is missed although no clinician can have waited for the patient by that block time."""
        visit = self.visit
        return visit.state == "missed" and (visit.clinician_ms is None or time_ms < visit.from_ms)

    def follows(self, time_ms: int) -> Follows:
        """What follows at that block time, by what both sides signed."""
        visit, is_late = self.visit, time_ms >= contract.pledged_until_ms(self.visit.until_ms)
        match visit.state:
            case "kept" | "missed":
                return "owed" if visit.settled else "free" if is_late else "settle"
            case "ended":
                ends_ms = (visit.said_ms or 0) + contract.OBJECT_MS
                return "free" if is_late else "wait" if time_ms < ends_ms else "settle"
            case "disputed":
                return "free" if is_late else "agree"
            case "booked" if time_ms < visit.until_ms:
                return "come"
            case "booked" if visit.clinician_ms is not None and time_ms < visit.until_ms + contract.SAY_MS:
                return "say"
            case _:
                return "free"


async def hours(session: Session, clinic: bytes, from_ms: int, until_ms: int) -> list[Hours]:
    """What a clinic offers that begins on these days (UTC), in the order of time."""
    last = min(until_ms, from_ms + DAYS_MAX * DAY_MS)
    found: list[Hours] = []
    for day_ms in range(from_ms - from_ms % DAY_MS, last, DAY_MS):
        listed = await standing(
            session, contract.DAYS, contract.OFFERS, clinic, contract.day_key(max(day_ms, 0))
        )
        found += [Hours(one.id, one.thing) for one in listed]
    return sorted(found, key=lambda one: (one.offer.from_ms, one.id))


async def show(session: Session, visit: bytes) -> Found:
    """A visit by its id. Raises Refused `visit.unknown`."""
    return (await look(session, [visit]))[0]


async def look(session: Session, visits: Sequence[bytes]) -> list[Found]:
    """The same for several. Raises Refused `visit.unknown` where one is gone."""

    def read(state: StateReader) -> list[Found] | bytes:
        found = list[Found]()
        for one in visits:
            visit = contract.VISITS.get(state, one)
            if visit is None:
                return one
            found.append(Found(one, visit, contract.OFFERS.get(state, visit.offer)))
        return found

    answer = await CertifiedState(session.rpc).judge(read)
    if isinstance(answer, bytes):
        raise contract.UNKNOWN(answer.hex())
    return answer


async def visits(session: Session, clinic: bytes, from_ms: int, until_ms: int) -> list[Found]:
    """The visits at a clinic in the hours that begin on these days (UTC), in the order of time. Of those that were
    cancelled, the last of each offer."""
    found = await hours(session, clinic, from_ms, until_ms)
    named = [one for each in found for one in (*each.offer.places, *each.offer.cancelled) if one is not None]
    return sorted(await look(session, named), key=lambda one: (one.visit.from_ms, one.visit.state, one.id))


async def obstacle(state: CertifiedState, offer: Offered, region: str, time_ms: int) -> Refused | None:
    """Why the clinician of these hours may not see a patient there at that block time; None where they may."""
    try:
        await state.judge(partial(contract.require_able, offer=offer, region=region, time_ms=time_ms))
    except Refused as refusal:
        if refusal.code not in (contract.NOT_LICENSED.code, contract.NOT_PERMITTED.code):
            raise
        return refusal
    return None


async def obstacles(session: Session, found: Sequence[Found]) -> dict[bytes, Refused]:
    """By their ids, visits at whose door somebody would be turned away: a licence or permit ended after the booking."""
    state, time_ms, known = CertifiedState(session.rpc), await session.tip_ms(), dict[bytes, Refused]()
    for one in found:
        visit = one.visit
        if one.offer and one.follows(time_ms) == "come" and None in (visit.patient_ms, visit.clinician_ms):
            why = await obstacle(state, one.offer, visit.region, max(time_ms, visit.from_ms))
            if why is not None:
                known[one.id] = why
    return known


async def form_of(session: Session, clinic: bytes) -> bytes:
    """The document that patients of a clinic agree to now. Raises Refused `visit.form_out_of_date`."""
    known = await session.state(contract.FORMS, clinic)
    if known is None:
        raise contract.FORM_OUT_OF_DATE("there is none")
    return known.document


async def ended(session: Session, ids: Sequence[bytes]) -> list[bytes]:
    """Those visits and offers that can be cleared."""
    time_ms = await session.tip_ms()
    over = []
    for one, visit, offer in zip(
        ids,
        await session.states(contract.VISITS, ids),
        await session.states(contract.OFFERS, ids),
        strict=True,
    ):
        known = visit or offer
        if known is not None and time_ms >= known.until_ms + contract.KEPT_MS:
            over.append(one)
    return over
