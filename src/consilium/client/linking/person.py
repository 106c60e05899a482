"""Find all accounts of one person by following their links."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from typing import Final

ACCOUNTS_MAX: Final = 16
"""The maximum number of accounts whose links are followed. Further accounts count as unreached."""


@dataclass(frozen=True, slots=True)
class Person:
    """The accounts of one person, as far as a reader knows them.

    `accounts` begins with the account from which the search started. `unreached` lists those of them that the reader
    could not open, and which may have further links.
    """

    accounts: tuple[bytes, ...]
    unreached: tuple[bytes, ...]


async def accounts_of(
    patient: bytes, links_in: Callable[[bytes], Awaitable[Iterable[bytes] | None]]
) -> Person:
    """Return a person's accounts, including those that are linked only through another account.

    The chain does not show links, so the result names only accounts whose link the caller could read.

    Args:
        patient: The id of one of the person's accounts.
        links_in: Opens an account, and returns the accounts to which it is linked, or None if it cannot be opened.

    Returns:
        The accounts, and those of them that could not be opened.
    """
    accounts, unreached = [patient], []
    for position, account in enumerate(accounts):
        linked_accounts = await links_in(account) if position < ACCOUNTS_MAX else None
        if linked_accounts is None:
            unreached.append(account)
        else:
            accounts += [other for other in dict.fromkeys(linked_accounts) if other not in accounts]
    return Person(tuple(accounts), tuple(unreached))


def describe_unreached(account: bytes, consequence: str) -> str:
    """Return the sentence that names a linked account, such as one that "was not checked"."""
    return f"The same person has the linked account {account.hex()}, which {consequence}."
