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
"""How long an institution's masked vector may be unavailable after its digest is on the ledger. The other institutions
then stop the aggregation and name that institution as the cause.
"""
POLLING: Final = Retry(first_s=0.05, max_s=2.0)

Submit = Callable[[codec.Wire], Awaitable[object]]

_OBSOLETE_STEP_CODES: Final = (contract.DONE_ALREADY.code, contract.NOT_NOW.code)
"""The error codes if another process has taken the step, or another institution has stopped the aggregation."""


def own_participant(session: Session, aggregation: Aggregation) -> Participant:
    """Return the session's entry in an aggregation. Raises `questions.not_yours`."""
    for participant in aggregation.participants:
        if participant.owner == session.identity:
            return participant
    raise contract.NOT_YOURS("the aggregation includes no table of this institution")


async def create_key(store: AnswerStore, aggregation_id: bytes, table_id: bytes) -> bytes:
    """Save a one-time key pair for an aggregation, and return its public key. Raises `questions.not_on_shelf`."""
    new_secret = boxes.new_box_key().secret
    secret = await store.aggregations(
        lambda tables: (
            tables.add_participation(aggregation_id, new_secret) if tables.has_table(table_id) else None
        ),
        write=True,
    )
    if secret is None:
        raise SHELF(f"{store.folder} does not have table {table_id.hex()}")
    return boxes.box_key_of(secret).public


class Site:
    """One institution's run of one aggregation. `contribute` and `decline` submit those operations."""

    def __init__(
        self, session: Session, store: AnswerStore, aggregation_id: bytes, contribute: Submit, decline: Submit
    ) -> None:
        self._session, self._store, self._id = session, store, aggregation_id
        self._contribute, self._decline = contribute, decline
        self._delivered_rounds = 0
        """The number of rounds whose vector this run has stored at the node."""
        self._inputs: tuple[Analysis, Cohort, dict[bytes, UsedRow]] | None = None

    async def run(self, wait_s: float) -> None:
        """Run this institution's rounds of the aggregation, waiting at most `wait_s` in total for the others."""
        clock = asyncio.get_running_loop().time
        end_s, has_progressed = clock() + wait_s, True
        while has_progressed:
            policy = POLLING._replace(within_s=end_s - clock())
            has_progressed = (
                await policy.poll(self._advance, lambda state: state != "waiting") == "progressed"
            )

    async def _advance(self) -> str:
        """Take one step, and return `progressed`, `waiting` or `ended`."""
        aggregation = await reports.read_aggregation_state(self._session, self._id)
        participant, status = (
            own_participant(self._session, aggregation),
            version_2.status_of(aggregation, await self._session.tip_ms()),
        )
        secret, _ = await self._store.aggregations(lambda tables: tables.participation(self._id))
        if status not in ("joining", "running"):
            if secret is not None:
                await self._store.aggregations(lambda tables: tables.finish(self._id), write=True)
            return "ended"
        if secret is None or participant.key != boxes.box_key_of(secret).public:
            if await reports.read_aggregation_state(self._session, self._id) != aggregation:
                return "progressed"  # Another process has just joined or finished.
            raise SHELF(f"the institution has not joined this aggregation with {self._store.folder}")
        if status == "joining":
            return "waiting"
        try:
            await self._deliver(participant.rounds)
            is_due = participant.rounds == version_2.round_of(aggregation)
            return (
                "progressed"
                if is_due and await self._take_turn(aggregation, participant.rounds, secret)
                else "waiting"
            )
        except StopAggregation as stop:
            await _submit_unless_obsolete(
                self._decline(version_2.Decline(self._id, stop.reason, stop.positions))
            )
            return "progressed"

    async def _deliver(self, round_count: int) -> None:
        """Upload the latest masked vector to the node, in case an earlier run committed to it but failed to upload
        it.
        """
        if self._delivered_rounds < round_count:
            saved_rounds = await self._store.aggregations(lambda tables: tables.rounds(self._id))
            if round_count <= len(saved_rounds):
                state_key = self._id + self._session.identity + bytes([round_count - 1])
                await private_data.leave(
                    self._session, (), VECTOR, state_key, saved_rounds[round_count - 1].message
                )
            self._delivered_rounds = round_count

    async def _take_turn(self, aggregation: Aggregation, round_number: int, secret: bytes) -> bool:
        """Submit this round's vector commitment, or the final result.

        Return False if another institution's vector has not arrived, or another process has taken the step.
        """
        saved_rounds = await self._store.aggregations(lambda tables: tables.rounds(self._id))
        if len(saved_rounds) < round_number:
            return False  # Another process has just finished.
        if len(saved_rounds) == round_number:
            totals = [saved_round.previous_total for saved_round in saved_rounds[1:]]
            if round_number:
                if (total := await self._sum_vectors(aggregation, round_number - 1, secret)) is None:
                    return False
                totals.append(total)
            next_output = await self._compute(aggregation, totals)
            if isinstance(next_output, Result):
                report = version_2.Contribute(self._id, round_number, None, msgspec.json.encode(next_output))
                return await _submit_unless_obsolete(self._contribute(report))
            new_round = SavedRound(
                totals[-1] if totals else b"",
                self._encrypt_vector(aggregation, round_number, secret, next_output),
            )
            saved_rounds = await self._store.aggregations(
                lambda tables: tables.add_round(self._id, round_number, new_round), write=True
            )
            if len(saved_rounds) <= round_number:
                return False
        body = version_2.Contribute(
            self._id, round_number, letter_digest(saved_rounds[round_number].message), None
        )
        return await _submit_unless_obsolete(self._contribute(body))

    def _encrypt_vector(
        self, aggregation: Aggregation, round_number: int, secret: bytes, vector: Sequence[int]
    ) -> bytes:
        public_keys = [participant.key or b"" for participant in aggregation.participants]
        for position, key in enumerate(public_keys):
            if not masking.is_usable(key):
                raise StopAggregation("bad_contribution", position)
        position = version_2.owners_of(aggregation).index(self._session.identity)
        context = self._id + bytes([round_number])
        return masking.encrypt(
            masking.mask(vector, _word_bytes(round_number), secret, public_keys, position, context),
            public_keys,
        )

    async def _sum_vectors(self, aggregation: Aggregation, round_number: int, secret: bytes) -> bytes | None:
        """Fetch, verify and add all vectors of a round, or return None if one is not available yet."""
        session, owners = self._session, version_2.owners_of(aggregation)
        own_position, vectors = owners.index(session.identity), []
        for position, owner in enumerate(owners):
            commitment = await session.state(version_2.VECTORS, self._id, owner, bytes([round_number]))
            if commitment is None:
                return None
            state_key = self._id + owner + bytes([round_number])
            try:
                message = await private_data.fetch(session, (), VECTOR, state_key, digest=commitment.digest)
            except Refused as refusal:
                if not refusal.code.startswith("letters."):
                    raise
                if (
                    refusal.code == "letters.not_here"
                    and await session.tip_ms() > commitment.time_ms + DELIVERY_MS
                ):
                    raise StopAggregation("bad_contribution", position) from None
                return None
            vectors.append(masking.decrypt(message, secret, own_position, len(owners)) or b"")
        for position, vector in enumerate(vectors):
            if len(vector) != len(vectors[own_position]):
                raise StopAggregation("bad_contribution", position)
        return masking.add(vectors, _word_bytes(round_number))

    async def _compute(self, aggregation: Aggregation, totals: Sequence[bytes]) -> list[int] | Result:
        if self._inputs is None:
            analysis = await reports.read_analysis(self._session, aggregation)
            cohort = await self._load_cohort(self._id, aggregation)
            rows = await self._store.aggregations(lambda tables: tables.rows(self._id))
            if cohort is None or len(rows) != cohort.persons:
                raise StopAggregation(
                    "data_changed"
                )  # The difference between two rounds would reveal the row.
            self._inputs = analysis, cohort, rows
        analysis, cohort, rows = self._inputs
        history = await self._session.state(version_2.HISTORIES, cohort.partners)
        earlier_ids = history.aggregations[: history.aggregations.index(self._id)] if history else []
        if not totals:
            earlier_rows = [await self._load_earlier_rows(earlier_id, cohort) for earlier_id in earlier_ids]
            return await asyncio.to_thread(screening.vector, analysis, rows, earlier_rows)
        decoded_totals: list[Sequence[int]] = [
            masking.decode(total, _word_bytes(round_number)) for round_number, total in enumerate(totals)
        ]
        decoded_totals[0] = screening.check(analysis, decoded_totals[0], len(earlier_ids))
        missing = [Missing(*missing_fields) for missing_fields in cohort.missing]
        try:
            return await asyncio.to_thread(
                analysis.step, [row.values for row in rows.values()], missing, decoded_totals
            )
        except ArithmeticError, ValueError:  # Only a false contribution can make the totals impossible.
            raise StopAggregation("bad_contribution") from None

    async def _load_cohort(self, aggregation_id: bytes, aggregation: Aggregation) -> Cohort | None:
        """Return an aggregation's cohort. If the aggregation is running and has no cohort yet, select and store one."""
        secret, cohort = await self._store.aggregations(lambda tables: tables.participation(aggregation_id))
        if cohort is None and secret is not None and aggregation.stopped is None:
            analysis = await reports.read_analysis(self._session, aggregation)
            await snapshots.fix_cohort(self._session, self._store, aggregation_id, aggregation, analysis)
            _, cohort = await self._store.aggregations(lambda tables: tables.participation(aggregation_id))
        return cohort

    async def _load_earlier_rows(
        self, aggregation_id: bytes, current_cohort: Cohort
    ) -> screening.EarlierRows | None:
        """Return the rows of an earlier aggregation, or None if it has ended without releasing a sum."""
        aggregation = await reports.read_aggregation_state(self._session, aggregation_id)
        is_running = version_2.status_of(aggregation, await self._session.tip_ms()) == "running"
        if not is_running and all(participant.rounds <= 1 for participant in aggregation.participants):
            return None
        try:
            cohort = await self._load_cohort(aggregation_id, aggregation)
        except StopAggregation:
            return None  # The earlier aggregation's own run stops it for the same reason.
        if cohort is None:
            return None
        rows = await self._store.aggregations(lambda tables: tables.rows(aggregation_id))
        is_same_kind = (cohort.counted_study is None) == (current_cohort.counted_study is None)
        return screening.EarlierRows(rows, cohort.persons - len(rows), is_same_kind)


def _word_bytes(round_number: int) -> int:
    return SUM_BYTES if round_number else SCREENING_BYTES


async def _submit_unless_obsolete(submission: Awaitable[object]) -> bool:
    """Await a transaction. Return False if it was rejected because the step is done or the aggregation has stopped."""
    try:
        await submission
    except Refused as refusal:
        if refusal.code not in _OBSOLETE_STEP_CODES:
            raise
        return False
    return True
