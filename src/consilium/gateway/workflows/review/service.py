"""The decisions about review items. Each is stored with its author and reason, and produces an audit event.

If a reviewer assigns a message to one of its candidate patients, that patient also keeps the message's name or date
of birth for later matching. If the reviewer chooses someone else, only this message is filed there, and its record
number still belongs to the previous patient.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from typing import Any, Final

from consilium.client.notifications import notify
from consilium.client.session import Session
from consilium.gateway.protocols.audit.events import INSPECTION, REVIEW, Activity
from consilium.gateway.protocols.audit.trail import AuditTrail
from consilium.gateway.workflows.review import merges, views
from consilium.gateway.workflows.review.actions import (
    ACCEPT,
    ASSIGN,
    CONFIRM,
    DECLINE,
    DISCARD,
    EDIT,
    REJECT,
    REPLAY,
    Confirmed,
    Reviewer as Reviewer,
    actions_of,
)
from consilium.gateway.workflows.review.merge_service import MergeService
from consilium.gateway.workflows.review.replay import Replayer
from consilium.ingest import enrolment
from consilium.ingest.matching.patient_matching import REASON_CHARS_MAX
from consilium.ingest.review import items
from consilium.ingest.review.bundles import decode_changes
from consilium.ingest.review.items import Decision, Item, State
from consilium.ingest.review.store import ORIGINAL_BYTES_MAX, ReviewQueue
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms

LOCK_TIMEOUT_S: Final = 20.0

Confirmation = Callable[[ReviewQueue, Session, Item, MergeService, str], Awaitable[Confirmed]]
"""Applies what an item proposes. The last argument is the reviewer's reason. It must be idempotent."""
CONFIRMATIONS: Final[Mapping[str, Confirmation]] = {items.MERGE: merges.apply}
"""The kinds of item that a person confirms or rejects, instead of replaying them."""


class ReviewService:
    """One reviewer's access to the queue. Methods raise Refused `review.*` or `database.*`.

    Decisions are made one at a time, across all of the institution's processes.
    """

    def __init__(self, queue: ReviewQueue, reviewer: Reviewer, audit: AuditTrail | None) -> None:
        self._queue = queue
        self._database = queue.database
        self._reviewer = reviewer
        self._audit = audit

    async def show(self, item_number: int) -> dict[str, Any]:
        """Return an item with its problems, its history and its original."""
        review_item = await self._database.query(self._queue.get, item_number)
        await self._record_audit_event(INSPECTION, "show", review_item)
        return await self.view(review_item)

    async def view(self, review_item: Item) -> dict[str, Any]:
        """Return an item as `show` does, but without an audit event, because the preceding decision already produced
        one.
        """
        actions = actions_of(review_item, is_proposal=review_item.kind in CONFIRMATIONS)
        return await self._database.query(views.detailed, self._queue, review_item, actions)

    async def assign(self, item_number: int, account: bytes, reason: str, session: Session) -> Item:
        """Choose the account to which a replay sends the item's records."""
        async with self._deciding(item_number, ASSIGN, reason):
            if (await session.identity_of(account)).kind != "patient":
                raise Refused("records.not_a_patient", account.hex())
            await enrolment.require_custody(session, account)
            return await self._decide(
                item_number, ASSIGN, reason, f"account {account.hex()}", assigned=account
            )

    async def edit(self, item_number: int, original: bytes, reason: str) -> Item:
        """Store an edited copy of the item's original message or file. The next replay converts this copy."""
        async with self._deciding(item_number, EDIT, reason) as review_item:
            if not 0 < len(original) <= ORIGINAL_BYTES_MAX:
                raise Refused(
                    "review.bad_original", f"the original must have 1 to {ORIGINAL_BYTES_MAX} bytes"
                )
            if review_item.description.format == items.CHANGES:
                await self._database.query(decode_changes, original)
            revision = f"revision {review_item.description.revision + 1}"
            return await self._decide(item_number, EDIT, reason, revision, edited=original)

    async def confirm(self, item_number: int, reason: str, session: Session) -> Item:
        """Apply what an item proposes, such as a merge, and close the item if nothing remains to be done."""
        async with self._deciding(item_number, CONFIRM, reason) as review_item:
            service = await self._database.query(
                MergeService, self._queue, session, self._reviewer, self._audit
            )
            confirmation = await CONFIRMATIONS[review_item.kind](
                self._queue, session, review_item, service, reason
            )
            state = State.RESOLVED if confirmation.is_complete else State.OPEN
            return await self._decide(item_number, CONFIRM, reason, confirmation.outcome, state=state)

    async def reject(self, item_number: int, reason: str) -> Item:
        """Close an item without applying what it proposes."""
        async with self._deciding(item_number, REJECT, reason):
            return await self._decide(item_number, REJECT, reason, state=State.DISCARDED)

    async def answer(self, item_number: int, reason: str, session: Session, *, accepts: bool) -> Item:
        """Accept or decline a correction request, and notify the patient and the requester. They can read `reason`."""
        action = ACCEPT if accepts else DECLINE
        async with self._deciding(item_number, action, reason):
            review_item = await self._decide(item_number, action, reason, state=State.RESOLVED)
        description = review_item.description
        for recipient_id in dict.fromkeys(
            (description.accounts[0], bytes.fromhex(description.context["requester"]))
        ):
            await notify(session, recipient_id, representatives=False)
        return review_item

    async def discard(self, item_number: int, reason: str) -> Item:
        """Close an item without recording anything. Its original is kept, so it can still be replayed."""
        async with self._deciding(item_number, DISCARD, reason):
            return await self._decide(item_number, DISCARD, reason, state=State.DISCARDED)

    async def replay(self, item_number: int, reason: str, replayer: Replayer) -> Item:
        """Convert an item's original message or file again, and close the item if all of its content is now in a chart.

        It is idempotent: the same content is never recorded twice, and a resolved item is left as it is.
        """
        async with self._database.exclusive("review", LOCK_TIMEOUT_S):
            review_item = await self._database.query(self._queue.get, item_number)
            if review_item.state is State.RESOLVED:
                return review_item
            _require_allowed(review_item, REPLAY, reason or REPLAY)
            replay_result = await replayer.replay(review_item, self._reviewer.practitioner)
            state = State.RESOLVED if replay_result.is_complete else State.OPEN
            effects = {"state": state, "finding": replay_result.finding, "accounts": replay_result.accounts}
            return await self._decide(item_number, REPLAY, reason, replay_result.outcome, **effects)

    @asynccontextmanager
    async def _deciding(self, item_number: int, action: str, reason: str) -> AsyncIterator[Item]:
        async with self._database.exclusive("review", LOCK_TIMEOUT_S):
            review_item = await self._database.query(self._queue.get, item_number)
            _require_allowed(review_item, action, reason)
            yield review_item

    async def _decide(
        self, item_number: int, action: str, reason: str, outcome: str = "", **effects: Any
    ) -> Item:
        decision = Decision(action, str(self._reviewer), reason.strip(), wall_ms(), outcome)
        review_item = await self._database.run(self._queue.decide, item_number, decision, **effects)
        await self._record_audit_event(REVIEW, action, review_item)
        return review_item

    async def _record_audit_event(
        self, event_type: tuple[str, str, str], action: str, review_item: Item
    ) -> None:
        if self._audit is not None:
            description, reviewer = review_item.description, self._reviewer
            await self._audit.record(
                Activity(
                    event_type,
                    f"review item {review_item.number} ({review_item.kind}): {action}, now {review_item.state}",
                    system="" if reviewer.practitioner else reviewer.name,
                    person=reviewer.practitioner,
                    patients=[*description.accounts, *filter(None, [description.assigned])],
                )
            )


def _require_allowed(review_item: Item, action: str, reason: str) -> None:
    allowed_actions = actions_of(review_item, is_proposal=review_item.kind in CONFIRMATIONS)
    if action not in allowed_actions:
        allowed_text = ", ".join(allowed_actions) or "nothing"
        message = (
            f"item {review_item.number} ({review_item.kind}, "
            f"{review_item.state}) allows {allowed_text}, but not {action}"
        )
        raise Refused("review.wrong_action", message)
    if not 0 < len(reason.strip()) <= REASON_CHARS_MAX:
        raise Refused("review.no_reason", f"the reason must have 1 to {REASON_CHARS_MAX} characters")
