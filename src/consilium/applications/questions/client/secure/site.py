"""An institution's side of an aggregation: it adds up each round's vectors, and computes and sends its next one.

All progress is in the ledger and the institution's store. A run can therefore stop at any point and be resumed, and a
command and a gateway can work on the same aggregation.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

import msgspec

from consilium.appkit import Retry
from consilium.applications.questions import contract
from consilium.applications.questions.client.secure import reports, screening, snapshots
from consilium.applications.questions.contract import version_2
from consilium.applications.questions.contract.version_2 import VECTOR, Aggregation, Participant
from consilium.applications.questions.database.store import AnswerStore
from consilium.applications.questions.database.values import Cohort, SavedRound, UsedRow
from consilium.applications.questions.errors import SHELF
from consilium.applications.questions.model.secure import masking
from consilium.applications.questions.model.secure.analysis import (
    SCREENING_BYTES,
    SUM_BYTES,
    Analysis,
    Result,
    StopAggregation,
)
from consilium.applications.questions.model.secure.values import Missing
from consilium.client import Session, boxes, letter_digest, private_data
from consilium.ledger.api import Refused, codec

DELIVERY_MS: Final = 60 * 60_000
"""How long after its commitment a vector may be unavailable before the others stop and name its sender."""
POLLING: Final = Retry(first_s=0.05, max_s=2.0)

Submit = Callable[[codec.Wire], Awaitable[object]]

_OVERTAKEN: Final = (contract.DONE_ALREADY.code, contract.NOT_NOW.code)
"""The ledger's answers if another process has taken the step, or another institution has stopped the aggregation."""


def own_participant(session: Session, about: Aggregation) -> Participant:
    """Return the session's entry in an aggregation. Raises `questions.not_yours`."""
    for one in about.participants:
        if one.owner == session.identity:
            return one
    raise contract.NOT_YOURS("the aggregation includes no table of this institution")


async def create_key(store: AnswerStore, identifier: bytes, table: bytes) -> bytes:
    """Save a one-time key pair for an aggregation, and return its public key. Raises `questions.not_on_shelf`."""
    fresh = boxes.new_box_key().secret
    secret = await store.aggregations(
        lambda tables: tables.add_participation(identifier, fresh) if tables.has_table(table) else None,
        write=True,
    )
    if secret is None:
        raise SHELF(f"{store.folder} does not have table {table.hex()}")
    return boxes.box_key_of(secret).public


class Site:
    """One institution's run of one aggregation. `contribute` and `decline` submit those operations."""

    def __init__(
        self, session: Session, store: AnswerStore, identifier: bytes, contribute: Submit, decline: Submit
    ) -> None:
        self._session, self._store, self._id = session, store, identifier
        self._contribute, self._decline = contribute, decline
        self._delivered = 0
        """The number of rounds whose vector this run has stored at the node."""
        self._inputs: tuple[Analysis, Cohort, dict[bytes, UsedRow]] | None = None

    async def run(self, wait_s: float) -> None:
        """Take every possible step, and wait up to `wait_s` in all for the other institutions."""
        clock = asyncio.get_running_loop().time
        end_s, has_progressed = clock() + wait_s, True
        while has_progressed:
            policy = POLLING._replace(within_s=end_s - clock())
            has_progressed = (
                await policy.poll(self._advance, lambda state: state != "waiting") == "progressed"
            )

    async def _advance(self) -> str:
        """Take one step, and return `progressed`, `waiting` or `ended`."""
        about = await reports.stored(self._session, self._id)
        own, status = (
            own_participant(self._session, about),
            version_2.status_of(about, await self._session.tip_ms()),
        )
        secret, _ = await self._store.aggregations(lambda tables: tables.participation(self._id))
        if status not in ("joining", "running"):
            if secret is not None:
                await self._store.aggregations(lambda tables: tables.finish(self._id), write=True)
            return "ended"
        if secret is None or own.key != boxes.box_key_of(secret).public:
            if await reports.stored(self._session, self._id) != about:
                return "progressed"  # Another process has just joined or finished.
            raise SHELF(f"the institution has not joined this aggregation with {self._store.folder}")
        if status == "joining":
            return "waiting"
        try:
            await self._deliver(own.rounds)
            is_due = own.rounds == version_2.round_of(about)
            return "progressed" if is_due and await self._take_turn(about, own.rounds, secret) else "waiting"
        except StopAggregation as stop:
            await _unless_overtaken(self._decline(version_2.Decline(self._id, stop.reason, stop.about)))
            return "progressed"

    async def _deliver(self, rounds: int) -> None:
        """Store the newest vector at the node. An earlier run may have failed between its commitment and this step."""
        if self._delivered < rounds:
            saved = await self._store.aggregations(lambda tables: tables.rounds(self._id))
            if rounds <= len(saved):
                place = self._id + self._session.identity + bytes([rounds - 1])
                await private_data.leave(self._session, (), VECTOR, place, saved[rounds - 1].message)
            self._delivered = rounds

    async def _take_turn(self, about: Aggregation, number: int, secret: bytes) -> bool:
        """Commit to this round's vector or report the result. Return False if another's vector has not arrived."""
        saved = await self._store.aggregations(lambda tables: tables.rounds(self._id))
        if len(saved) < number:
            return False  # Another process has just finished.
        if len(saved) == number:
            totals = [one.previous_total for one in saved[1:]]
            if number:
                if (total := await self._total(about, number - 1, secret)) is None:
                    return False
                totals.append(total)
            step = await self._compute(about, totals)
            if isinstance(step, Result):
                report = version_2.Contribute(self._id, number, None, msgspec.json.encode(step))
                return await _unless_overtaken(self._contribute(report))
            new = SavedRound(totals[-1] if totals else b"", self._message(about, number, secret, step))
            saved = await self._store.aggregations(
                lambda tables: tables.add_round(self._id, number, new), write=True
            )
            if len(saved) <= number:
                return False
        body = version_2.Contribute(self._id, number, letter_digest(saved[number].message), None)
        return await _unless_overtaken(self._contribute(body))

    def _message(self, about: Aggregation, number: int, secret: bytes, vector: Sequence[int]) -> bytes:
        keys = [one.key or b"" for one in about.participants]
        for position, key in enumerate(keys):
            if not masking.is_usable(key):
                raise StopAggregation("bad_contribution", position)
        position = version_2.owners_of(about).index(self._session.identity)
        context = self._id + bytes([number])
        return masking.encrypt(masking.mask(vector, _width(number), secret, keys, position, context), keys)

    async def _total(self, about: Aggregation, number: int, secret: bytes) -> bytes | None:
        """Fetch, verify and add all vectors of a round, or return None if one is not available yet."""
        session, owners = self._session, version_2.owners_of(about)
        own, vectors = owners.index(session.identity), []
        for position, owner in enumerate(owners):
            committed = await session.state(version_2.VECTORS, self._id, owner, bytes([number]))
            if committed is None:
                return None
            place = self._id + owner + bytes([number])
            try:
                message = await private_data.fetch(session, (), VECTOR, place, digest=committed.digest)
            except Refused as refusal:
                if not refusal.code.startswith("letters."):
                    raise
                if (
                    refusal.code == "letters.not_here"
                    and await session.tip_ms() > committed.time_ms + DELIVERY_MS
                ):
                    raise StopAggregation("bad_contribution", position) from None
                return None
            vectors.append(masking.decrypt(message, secret, own, len(owners)) or b"")
        for position, vector in enumerate(vectors):
            if len(vector) != len(vectors[own]):
                raise StopAggregation("bad_contribution", position)
        return masking.add(vectors, _width(number))

    async def _compute(self, about: Aggregation, totals: Sequence[bytes]) -> list[int] | Result:
        if self._inputs is None:
            analysis = await reports.read_analysis(self._session, about)
            cohort = await self._cohort(self._id, about)
            rows = await self._store.aggregations(lambda tables: tables.rows(self._id))
            if cohort is None or len(rows) != cohort.persons:
                raise StopAggregation(
                    "data_changed"
                )  # The difference between two rounds would reveal the row.
            self._inputs = analysis, cohort, rows
        analysis, cohort, rows = self._inputs
        history = await self._session.state(version_2.HISTORIES, cohort.partners)
        earlier = history.aggregations[: history.aggregations.index(self._id)] if history else []
        if not totals:
            compared = [await self._earlier(one, cohort) for one in earlier]
            return await asyncio.to_thread(screening.vector, analysis, rows, compared)
        decoded: list[Sequence[int]] = [masking.decode(one, _width(at)) for at, one in enumerate(totals)]
        decoded[0] = screening.check(analysis, decoded[0], len(earlier))
        missing = [Missing(*one) for one in cohort.missing]
        try:
            return await asyncio.to_thread(
                analysis.step, [one.values for one in rows.values()], missing, decoded
            )
        except (ArithmeticError, ValueError):  # Only a false contribution can make the totals impossible.
            raise StopAggregation("bad_contribution") from None

    async def _cohort(self, identifier: bytes, about: Aggregation) -> Cohort | None:
        """Return the cohort of an aggregation. Fix it first if the aggregation is running and has none."""
        secret, cohort = await self._store.aggregations(lambda tables: tables.participation(identifier))
        if cohort is None and secret is not None and about.stopped is None:
            analysis = await reports.read_analysis(self._session, about)
            await snapshots.fix_cohort(self._session, self._store, identifier, about, analysis)
            _, cohort = await self._store.aggregations(lambda tables: tables.participation(identifier))
        return cohort

    async def _earlier(self, identifier: bytes, current: Cohort) -> screening.Earlier | None:
        """Return the rows of an earlier aggregation, or None if it has ended without releasing a sum."""
        about = await reports.stored(self._session, identifier)
        is_running = version_2.status_of(about, await self._session.tip_ms()) == "running"
        if not is_running and all(one.rounds <= 1 for one in about.participants):
            return None
        try:
            cohort = await self._cohort(identifier, about)
        except StopAggregation:
            return None  # The earlier aggregation's own run stops it for the same reason.
        if cohort is None:
            return None
        rows = await self._store.aggregations(lambda tables: tables.rows(identifier))
        is_same_kind = (cohort.counted_study is None) == (current.counted_study is None)
        return screening.Earlier(rows, cohort.persons - len(rows), is_same_kind)


def _width(number: int) -> int:
    return SUM_BYTES if number else SCREENING_BYTES


async def _unless_overtaken(submission: Awaitable[object]) -> bool:
    """Await a submission, and return False if it has become obsolete."""
    try:
        await submission
    except Refused as refusal:
        if refusal.code not in _OVERTAKEN:
            raise
        return False
    return True
