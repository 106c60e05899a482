"""Apply a sending system's request to merge two patients, after a reviewer has confirmed it."""

from __future__ import annotations

import asyncio
from typing import Any, Final, Literal, cast

from consilium.client.session import Session
from consilium.database import wallet_folder
from consilium.gateway.shared.state.managed_links import managed_links
from consilium.gateway.workflows.review.actions import Confirmed
from consilium.gateway.workflows.review.merge_service import MergeService
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.merge_assertions import build_command
from consilium.ingest.readers.reader import MergeAssertion
from consilium.ingest.review.findings import ASSERTION, SIDES
from consilium.ingest.review.items import Item
from consilium.ingest.review.store import ReviewQueue
from consilium.ingest.validation.patient_identifiers import record_number_keys
from consilium.ledger.errors import Refused

_REMAINING: Final = {
    "one": "The link needs the signature of the patient or of a second institution.",
    "two": "A person must decide to which account each record belongs.",
    "moved": "A person must choose the records to move.",
}
_COMMANDS: Final = {
    "one": "consilium patients link",
    "two": "consilium patients unlink",
    "moved": "consilium records move",
}


def sides_of(queue: ReviewQueue, review_item: Item) -> list[list[bytes]]:
    """Return the current account ids of the surviving patient and of the merged patient. This does blocking I/O."""
    journal, description, accounts_per_side = IntakeJournal(queue.database), review_item.description, []
    for context_key, identifiers in zip(SIDES, description.identifiers, strict=True):
        keys = record_number_keys(identifiers, queue.systems)
        matched_accounts = [
            known_patient.identity
            for key in keys
            for known_patient in journal.known_by(key)
            if known_patient.identity
        ]
        accounts_per_side.append(
            [bytes.fromhex(description.context[context_key])]
            if context_key in description.context
            else list(dict.fromkeys(matched_accounts))
        )
    return accounts_per_side


def describe(queue: ReviewQueue, review_item: Item) -> dict[str, Any]:
    """Return a merge's assertion (`one`, `two` or `moved`) and its accounts as JSON. This blocks."""
    surviving_accounts, merged_accounts = (
        [account.hex() for account in side] for side in sides_of(queue, review_item)
    )
    return {
        "assertion": review_item.description.context[ASSERTION],
        "surviving": surviving_accounts,
        "other": merged_accounts,
    }


async def apply(
    queue: ReviewQueue, session: Session, review_item: Item, service: MergeService, reason: str
) -> Confirmed:
    """Apply the parts of a merge that the institution can do alone, and report the remaining steps. It is idempotent.

    Two accounts are merged at this institution at once. A link for the whole network needs the signature of the
    patient or of a second institution, so the item stays open until they are linked and it is confirmed again.
    """
    accounts_per_side = await asyncio.to_thread(sides_of, queue, review_item)
    accounts = list(dict.fromkeys(account for side in accounts_per_side for account in side))
    assertion = review_item.description.context[ASSERTION]
    if not accounts:
        return Confirmed("Neither patient has an account, so nothing was changed.", is_complete=True)
    if assertion == "one" and len(accounts) == 1:
        await service.merge_numbers(accounts[0], _record_numbers(queue, review_item), reason)
        return Confirmed(f"Both record numbers lead to account {accounts[0].hex()}.", is_complete=True)
    is_pair = (
        assertion != "moved" and len(accounts) == 2 and all(len(side) == 1 for side in accounts_per_side)
    )
    local_result = await _change_merge(service, assertion, accounts, reason) if is_pair else ""
    is_linked = await _is_linked(queue, session, accounts) if assertion != "moved" else None
    if is_linked is (assertion == "one"):
        return Confirmed(
            f"{local_result}The accounts are {'linked' if is_linked else 'not linked'}.", is_complete=True
        )
    config = queue.database.config
    merge_assertion = MergeAssertion(cast("Literal['one', 'two', 'moved']", assertion), (), ())
    command_line = config and build_command(
        merge_assertion, accounts_per_side, str(config.folder), wallet_folder.folder_of(config)
    )
    next_step = "discard the item" if is_linked is None else "confirm it again"
    return Confirmed(
        f"{local_result}{_REMAINING[assertion]} "
        f"An operator runs `{command_line or _COMMANDS[assertion]}`. Then {next_step}."
    )


async def _is_linked(queue: ReviewQueue, session: Session, accounts: list[bytes]) -> bool | None:
    """Return whether two accounts are linked, or None if the institution can open neither wallet."""
    links = await managed_links(queue.database, session, accounts) if len(accounts) == 2 else {}
    is_linked_per_wallet = [not linked_accounts.isdisjoint(accounts) for linked_accounts in links.values()]
    return all(is_linked_per_wallet) if is_linked_per_wallet else None


def _record_numbers(queue: ReviewQueue, review_item: Item) -> list[dict[str, Any]]:
    """Return the record numbers of both patients. Those of the retired patient are marked as old."""
    surviving_identifiers, retired_identifiers = review_item.description.identifiers
    identifiers = [
        *surviving_identifiers,
        *({**identifier, "use": "old"} for identifier in retired_identifiers),
    ]
    return [identifier for identifier in identifiers if record_number_keys([identifier], queue.systems)]


async def _change_merge(service: MergeService, assertion: str, accounts: list[bytes], reason: str) -> str:
    """Merge two accounts at this institution, or undo their merge, and return a sentence about the result."""
    patients = [await service.patient_of(account) for account in accounts]
    if assertion == "one":
        if patients[0].survivor != patients[1].survivor:
            await service.merge(patients[0].survivor, patients[1].survivor, reason)
        return "The accounts are merged at this institution. "
    for merge in patients[0].merges:
        if set(merge.accounts) == set(accounts):
            await service.undo(merge.number, reason)
            return "The merge at this institution is undone. "
    if patients[0].survivor == patients[1].survivor:
        raise Refused(
            "merge.conflict", "the accounts are merged through a third, so undo one of those merges first"
        )
    return ""
