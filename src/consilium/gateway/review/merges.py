"""Apply a sender's merge assertion after a person has confirmed it."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any, Final, Literal, cast

from consilium.client.operations.charts import linking
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.database import wallet_folder
from consilium.database.managed_wallets import ManagedWallets
from consilium.gateway.review.actions import Confirmed
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.merge_assertions import command
from consilium.ingest.readers.reader import MergeAssertion
from consilium.ingest.review.findings import ASSERTION, SIDES
from consilium.ingest.review.items import Item
from consilium.ingest.review.store import ReviewQueue
from consilium.ingest.validation.patient_identifiers import record_number_keys, says_who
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


def sides_of(queue: ReviewQueue, item: Item) -> list[list[bytes]]:
    """Return today's accounts of the surviving patient and of the other one. This blocks."""
    journal, held, sides = IntakeJournal(queue.database), item.description, []
    for name, identifiers in zip(SIDES, held.identifiers, strict=True):
        keys = record_number_keys(identifiers, queue.systems)
        matched = [one.identity for key in keys for one in journal.known_by(key) if one.identity]
        sides.append(
            [bytes.fromhex(held.context[name])] if name in held.context else list(dict.fromkeys(matched))
        )
    return sides


def describe(queue: ReviewQueue, item: Item) -> dict[str, Any]:
    """Return a merge's assertion (`one`, `two` or `moved`) and its accounts as JSON. This blocks."""
    surviving, other = ([one.hex() for one in side] for side in sides_of(queue, item))
    return {"assertion": item.description.context[ASSERTION], "surviving": surviving, "other": other}


async def apply(queue: ReviewQueue, session: Session, item: Item) -> Confirmed:
    """Apply as much of a merge as the institution can on its own, and say what remains. It is idempotent.

    A link between two accounts needs the signature of the patient or of a second institution. The item therefore
    stays open until the accounts are linked and it is confirmed again.
    """
    sides = await asyncio.to_thread(sides_of, queue, item)
    accounts = list(dict.fromkeys(one for side in sides for one in side))
    assertion = item.description.context[ASSERTION]
    if not accounts:
        return Confirmed("Neither patient has an account, so nothing was changed.", is_complete=True)
    if assertion == "one" and len(accounts) == 1:
        await asyncio.to_thread(_add_numbers, queue, item, accounts[0])
        return Confirmed(f"Both record numbers lead to account {accounts[0].hex()}.", is_complete=True)
    is_linked = await _is_linked(queue, session, accounts) if assertion != "moved" else None
    if is_linked is (assertion == "one"):
        return Confirmed(f"The accounts are {'linked' if is_linked else 'not linked'}.", is_complete=True)
    config = queue.database.config
    claim = MergeAssertion(cast("Literal['one', 'two', 'moved']", assertion), (), ())
    typed = config and command(claim, sides, str(config.folder), wallet_folder.folder_of(config))
    then = "discard the item" if is_linked is None else "confirm it again"
    return Confirmed(
        f"{_REMAINING[assertion]} An operator runs `{typed or _COMMANDS[assertion]}`. Then {then}."
    )


async def _is_linked(queue: ReviewQueue, session: Session, accounts: list[bytes]) -> bool | None:
    """Return whether two accounts are linked, or None if the institution can open neither wallet."""
    wallets = await asyncio.to_thread(_wallets, queue, accounts) if len(accounts) == 2 else []
    halves = [
        any(link.account in accounts for link in await linking.links_of(session, wallet))
        for wallet in wallets
    ]
    return all(halves) if halves else None


def _add_numbers(queue: ReviewQueue, item: Item, account: bytes) -> None:
    """Make later messages with either number reach the only account that exists."""
    journal = IntakeJournal(queue.database)
    identifiers = [
        one
        for side in item.description.identifiers
        for one in side
        if record_number_keys([one], queue.systems)
    ]
    if (known := journal.known(account)) is not None:
        journal.note_known(
            known._replace(numbers=says_who({"identifier": identifiers}, None, queue.systems).all)
        )


def _wallets(queue: ReviewQueue, accounts: list[bytes]) -> list[Wallet]:
    """Open those of the accounts' wallets that the institution manages without a private passphrase."""

    def no_passphrase() -> str:
        raise Refused("wallet.wrong_passphrase")

    store, wallets = ManagedWallets(queue.database), []
    for stored in filter(None, map(store.of_account, accounts)):
        with suppress(Refused):
            wallets.append(store.open(stored, no_passphrase))
    return wallets
