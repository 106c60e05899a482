"""Hold acknowledged changes that cannot be recorded in the review queue, and submit them again.

An item's original has the resources, so that a person can read and edit them. Its context has the rest of each change:
the ledger id that the sender was promised, the condition and the sender's version.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping
from typing import Final

import msgspec

from consilium.ingest.queue.api import Change, IngestionBatch
from consilium.ingest.queue.contents import Item, Share, encode
from consilium.ingest.review.bundles import decode_changes, encode_changes
from consilium.ingest.review.items import CHANGES, NOT_RECORDED, Decision, Description, Finding, State
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms

RETRIED: Final = ("wallet.",)
"""Prefixes of the errors that an operator repairs outside the review queue. Their items are retried automatically."""
ACTOR: Final = "the ingestion queue"

_CHANGES, _KEY = "changes", "batch"
_decode_items: Final = msgspec.json.Decoder(list[Item]).decode


class HeldParts:
    """The ingestion queue's items in the review queue. Methods block, and join the thread's write transaction."""

    def __init__(self, review: ReviewQueue) -> None:
        self._review = review

    def hold(self, identity: bytes, share: Share, refusal: Refused) -> None:
        """Hold a patient's part of a batch. If it has failed before and its item was closed, reopen that item."""
        key, references = _key(identity, share), [one.reference for one in share.items]
        without_resources = [msgspec.structs.replace(one, raw=None) for one in share.items]
        finding = Finding(
            key,
            NOT_RECORDED,
            share.source,
            next((one for one in references if one), share.items[0].kind),
            CHANGES,
            encode_changes(zip(references, (one.raw for one in share.items), strict=True)),
            refusal.code,
            refusal.detail or refusal.entry.cause,
            accounts=[identity],
            context={_CHANGES: msgspec.json.encode(without_resources).decode(), _KEY: key.hex()},
        )
        item = self._review.get(self._review.hold(finding, is_acknowledged=True))
        if item.state is not State.OPEN or item.description.code != refusal.code:
            decision = Decision("retry", ACTOR, "it was submitted again", wall_ms(), refusal.code)
            self._review.decide(item.number, decision, state=State.OPEN, finding=finding)

    def resolve(self, identity: bytes, share: Share) -> None:
        """Close the open item of a part that has now been recorded, if there is one."""
        item = self._review.find(_key(identity, share))
        if item is not None and item.state is State.OPEN:
            decision = Decision("retry", ACTOR, "it was submitted again", wall_ms(), "recorded")
            self._review.decide(item.number, decision, state=State.RESOLVED)

    def to_retry(self, identity: bytes | None = None) -> Iterator[IngestionBatch]:
        """Yield a batch for each item that is retried automatically, of one patient or of all, oldest first."""
        for number, held in self._retried(identity):
            changes = held_changes(self._review.original(number), held.context, held.accounts[0])
            yield IngestionBatch(bytes.fromhex(held.context[_KEY]), held.source, changes, is_retry=True)

    def records(self, identity: bytes) -> set[bytes]:
        """Return the records that a patient's automatically retried items write or delete."""
        return {
            one.record for _, held in self._retried(identity) for one in _decode_items(held.context[_CHANGES])
        }

    def _retried(self, identity: bytes | None) -> Iterator[tuple[int, Description]]:
        """Yield the open items whose cause an operator can repair, unless somebody has changed them."""
        after = 0
        while page := self._review.page(kind=NOT_RECORDED, after=after, account=identity):
            after = page[-1].number
            for item in page:
                held = item.description
                if (
                    _KEY in held.context
                    and held.code.startswith(RETRIED)
                    and not (held.revision or held.assigned)
                ):
                    yield item.number, held


def held_changes(original: bytes, context: Mapping[str, str], account: bytes | None) -> tuple[Change, ...]:
    """Return the changes in an item's original, which a person may have edited. Raises Refused `review.bad_original`.

    `account` is the patient for whom the changes were accepted. If it is None, because they go to another account, they
    get new ledger ids and continue no record.
    """
    details: dict[str, list[Item]] = {}
    for item in _decode_items(context.get(_CHANGES, "[]")):
        details.setdefault(item.reference, []).append(item)
    changes = []
    for reference, resource in decode_changes(original):
        change = Change(reference, resource)
        if details.get(reference):
            item = details[reference].pop(0)
            change = Change(reference, resource, item.is_error, version=item.version)
            if account is not None:
                record = item.record if resource is not None else None
                patient = f"Patient/{account.hex()}"
                change = Change(
                    reference, resource, item.is_error, record, item.condition, item.version, patient
                )
        changes.append(change)
    return tuple(changes)


def _key(identity: bytes, share: Share) -> bytes:
    """Return a key that is the same whenever the same part is submitted, because its new records keep their ids."""
    changes = [item.record if item.raw else (item.reference, item.version) for item in share.items]
    return hashlib.sha256(encode(("held part", identity, share.source, changes))).digest()
