"""Apply a sending system's request to merge two patients, after a reviewer has confirmed it."""

from __future__ import annotations

import asyncio
from typing import Any, Final, Literal, cast

from consilium.client.session import Session
from consilium.database import wallet_folder
from consilium.gateway.review.actions import Confirmed
from consilium.gateway.shared.managed_links import managed_links
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.merge_assertions import build_command
from consilium.ingest.readers.reader import MergeAssertion
from consilium.ingest.review.findings import ASSERTION, SIDES
from consilium.ingest.review.items import Item
from consilium.ingest.review.store import ReviewQueue
from consilium.ingest.validation.patient_identifiers import record_number_keys, says_who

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


async def apply(queue: ReviewQueue, session: Session, review_item: Item) -> Confirmed:
    """Apply the parts of a merge that the institution can do alone, and report the remaining steps. It is idempotent.

    A link between two accounts needs the signature of the patient or of a second institution. The item therefore
    stays open until the accounts are linked and it is confirmed again.
    """
    accounts_per_side = await asyncio.to_thread(sides_of, queue, review_item)
    accounts = list(dict.fromkeys(account for side in accounts_per_side for account in side))
    assertion = review_item.description.context[ASSERTION]
    if not accounts:
        return Confirmed("Neither patient has an account, so nothing was changed.", is_complete=True)
    if assertion == "one" and len(accounts) == 1:
        await asyncio.to_thread(_add_numbers, queue, review_item, accounts[0])
        return Confirmed(f"Both record numbers lead to account {accounts[0].hex()}.", is_complete=True)
    is_linked = await _is_linked(queue, session, accounts) if assertion != "moved" else None
    if is_linked is (assertion == "one"):
        return Confirmed(f"The accounts are {'linked' if is_linked else 'not linked'}.", is_complete=True)
    config = queue.database.config
    merge_assertion = MergeAssertion(cast("Literal['one', 'two', 'moved']", assertion), (), ())
    command_line = config and build_command(
        merge_assertion, accounts_per_side, str(config.folder), wallet_folder.folder_of(config)
    )
    next_step = "discard the item" if is_linked is None else "confirm it again"
    return Confirmed(
        f"{_REMAINING[assertion]} An operator runs `{command_line or _COMMANDS[assertion]}`. Then {next_step}."
    )


async def _is_linked(queue: ReviewQueue, session: Session, accounts: list[bytes]) -> bool | None:
    """Return whether two accounts are linked, or None if the institution can open neither wallet."""
    links = await managed_links(queue.database, session, accounts) if len(accounts) == 2 else {}
    is_linked_per_wallet = [not linked_accounts.isdisjoint(accounts) for linked_accounts in links.values()]
    return all(is_linked_per_wallet) if is_linked_per_wallet else None


def _add_numbers(queue: ReviewQueue, review_item: Item, account: bytes) -> None:
    """Register both patients' record numbers for the only existing account, so that later messages reach it."""
    journal = IntakeJournal(queue.database)
    identifiers = [
        identifier
        for side in review_item.description.identifiers
        for identifier in side
        if record_number_keys([identifier], queue.systems)
    ]
    if (known_patient := journal.find_person(account)) is not None:
        journal.note_known(
            known_patient._replace(numbers=says_who({"identifier": identifiers}, None, queue.systems).all)
        )
