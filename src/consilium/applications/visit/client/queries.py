"""Query a clinic's free slots and visits, and determine each visit's next step."""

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
"""The maximum number of days in one query."""

NextStep = Literal["agree", "come", "free", "owed", "say", "settle", "wait"]
"""A visit's next step:

    come     both sides join, from `opens_ms`
    say      the clinician records the outcome
    wait     the patient has a day to object
    settle   the clinic creates the facts and collects the fee
    agree    nothing is owed unless the patient confirms after all
    owed     the visit is settled, and any fee was owed
    free     nothing is owed
"""


@dataclass(frozen=True, slots=True)
class ListedOffer:
    """A clinic's offer with its id."""

    id: bytes
    offer: Offered

    def begins_ms(self, place: int) -> int:
        """Return the start time of a slot."""
        return self.offer.from_ms + place * self.offer.minutes * MINUTE_MS

    def free(self, time_ms: int) -> list[int]:
        """Return the indexes of the slots that can still be booked at this block time."""
        if self.offer.withdrawn:
            return []
        bookings = self.offer.places
        return [
            slot
            for slot, visit_id in enumerate(bookings)
            if visit_id is None and time_ms < self.begins_ms(slot)
        ]


@dataclass(frozen=True, slots=True)
class VisitDetails:
    """A visit with its id and its offer, which is None if the offer has been removed."""

    id: bytes
    visit: Visit
    offer: Offered | None

    @property
    def fee(self) -> int:
        """The fee in minor units of the offer's currency, or 0."""
        return 0 if self.offer is None else self.offer.fee

    @property
    def notice_ms(self) -> int:
        """The deadline for the patient to cancel without owing the fee."""
        return self.visit.from_ms - (self.offer.notice_ms if self.offer is not None and self.fee else 0)

    def is_late(self, time_ms: int) -> bool:
        """Return whether a patient who cancels at this block time owes the fee."""
        return (
            self.fee > 0 and self.visit.state == "booked" and self.notice_ms <= time_ms < self.visit.from_ms
        )

    def was_cancelled_late(self, time_ms: int) -> bool:
        """Return whether the visit counts as missed because of a late cancellation, not because a clinician waited."""
        visit = self.visit
        return visit.state == "missed" and (visit.clinician_ms is None or time_ms < visit.from_ms)

    def follows(self, time_ms: int) -> NextStep:
        """Return the visit's next step at this block time."""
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
            case "booked" if (
                visit.clinician_ms is not None and time_ms < visit.until_ms + contract.OUTCOME_WINDOW_MS
            ):
                return "say"
            case _:
                return "free"


async def hours(session: Session, clinic: bytes, from_ms: int, until_ms: int) -> list[ListedOffer]:
    """Return a clinic's offers that begin on the UTC days of this period, in time order."""
    end_ms = min(until_ms, from_ms + DAYS_MAX * DAY_MS)
    listings: list[ListedOffer] = []
    for day_ms in range(from_ms - from_ms % DAY_MS, end_ms, DAY_MS):
        day_offers = await standing(
            session, contract.DAYS, contract.OFFERS, clinic, contract.day_key(max(day_ms, 0))
        )
        listings += [ListedOffer(stored_offer.id, stored_offer.thing) for stored_offer in day_offers]
    return sorted(listings, key=lambda listing: (listing.offer.from_ms, listing.id))


async def show(session: Session, visit_id: bytes) -> VisitDetails:
    """Return a visit by its id. Raises `visit.unknown` if it does not exist."""
    return (await load_visits(session, [visit_id]))[0]


async def load_visits(session: Session, visit_ids: Sequence[bytes]) -> list[VisitDetails]:
    """Return several visits by id. Raises `visit.unknown` if one does not exist."""

    def read(state: StateReader) -> list[VisitDetails] | bytes:
        loaded_visits = list[VisitDetails]()
        for visit_id in visit_ids:
            visit = contract.VISITS.get(state, visit_id)
            if visit is None:
                return visit_id
            loaded_visits.append(VisitDetails(visit_id, visit, contract.OFFERS.get(state, visit.offer)))
        return loaded_visits

    visits_or_missing_id = await CertifiedState(session.rpc).judge(read)
    if isinstance(visits_or_missing_id, bytes):
        raise contract.UNKNOWN(visits_or_missing_id.hex())
    return visits_or_missing_id


async def visits(session: Session, clinic: bytes, from_ms: int, until_ms: int) -> list[VisitDetails]:
    """Return the visits of a clinic's offers that begin on the UTC days of this period, in time order.

    Only the most recently cancelled visits of each offer are included.
    """
    listings = await hours(session, clinic, from_ms, until_ms)
    visit_ids = [
        visit_id
        for listing in listings
        for visit_id in (*listing.offer.places, *listing.offer.cancelled)
        if visit_id is not None
    ]
    return sorted(
        await load_visits(session, visit_ids),
        key=lambda details: (details.visit.from_ms, details.visit.state, details.id),
    )


async def obstacle(state: CertifiedState, offer: Offered, region: str, time_ms: int) -> Refused | None:
    """Return the error that stops an offer's clinician from seeing a patient in a region at `time_ms`, or None."""
    try:
        await state.judge(partial(contract.require_authorised, offer=offer, region=region, time_ms=time_ms))
    except Refused as refusal:
        if refusal.code not in (contract.NOT_LICENSED.code, contract.NOT_PERMITTED.code):
            raise
        return refusal
    return None


async def obstacles(session: Session, clinic_visits: Sequence[VisitDetails]) -> dict[bytes, Refused]:
    """Find the visits that cannot be joined because a licence or permit has ended. Return their errors by visit id."""
    state, time_ms, errors_by_visit = (
        CertifiedState(session.rpc),
        await session.tip_ms(),
        dict[bytes, Refused](),
    )
    for details in clinic_visits:
        visit = details.visit
        if (
            details.offer
            and details.follows(time_ms) == "come"
            and None in (visit.patient_ms, visit.clinician_ms)
        ):
            error = await obstacle(state, details.offer, visit.region, max(time_ms, visit.from_ms))
            if error is not None:
                errors_by_visit[details.id] = error
    return errors_by_visit


async def form_of(session: Session, clinic_id: bytes) -> bytes:
    """Return the digest of a clinic's current consent form. Raises `visit.form_out_of_date` if it has none."""
    current_form = await session.state(contract.FORMS, clinic_id)
    if current_form is None:
        raise contract.FORM_OUT_OF_DATE("the clinic has not set a consent form")
    return current_form.document


async def ended(session: Session, object_ids: Sequence[bytes]) -> list[bytes]:
    """Return the ids of those visits and offers that are old enough to be cleared."""
    time_ms = await session.tip_ms()
    expired_ids = []
    for object_id, visit, offer in zip(
        object_ids,
        await session.states(contract.VISITS, object_ids),
        await session.states(contract.OFFERS, object_ids),
        strict=True,
    ):
        visit_or_offer = visit or offer
        if visit_or_offer is not None and time_ms >= visit_or_offer.until_ms + contract.RETENTION_MS:
            expired_ids.append(object_id)
    return expired_ids
