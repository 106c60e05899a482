"""Find all accounts of one person by following their merges and links."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Container, Iterable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from consilium.client.linking.document import Link

ACCOUNTS_MAX: Final = 16
"""The maximum number of accounts whose links are followed. Further accounts count as unreached."""


@dataclass(frozen=True, slots=True)
class Person:
    """The accounts of one person, as far as a reader knows them.

    `accounts` begins with the account from which the search started. `unreached` lists those of them that the reader
    could not open, and which may have further links. `merged` lists the accounts that form one chart at the
    institution, with the surviving one first. It is empty if the search had no institution's database.
    """

    accounts: tuple[bytes, ...]
    unreached: tuple[bytes, ...]
    merged: tuple[bytes, ...] = ()

    @property
    def survivor(self) -> bytes:
        """The account under which the institution files new work."""
        return (self.merged or self.accounts)[0]

    @property
    def linked(self) -> tuple[bytes, ...]:
        """The other accounts that belong to the person only through a link."""
        return tuple(account for account in self.accounts[1:] if account not in self.merged)

    @property
    def other_merged(self) -> tuple[bytes, ...]:
        """The merged accounts, without the one from which the search started."""
        return tuple(account for account in self.merged if account != self.accounts[0])

    def limited_to(self, visible_accounts: Container[bytes]) -> Person:
        """Return the person as a reader knows her who may see only some of her accounts."""
        groups = (self.accounts, self.unreached, self.merged)
        return Person(
            *(tuple(account for account in group if account in visible_accounts) for group in groups)
        )


@dataclass(frozen=True, slots=True)
class AccountGraph:
    """The merges and links of some accounts, by account. Only the `active_links` connect accounts."""

    merged: dict[bytes, tuple[bytes, ...]] = field(default_factory=dict)
    links: dict[bytes, list[Link]] = field(default_factory=dict)
    active_links: set[Link] = field(default_factory=set)

    def other_accounts(self, account: bytes) -> dict[bytes, Link | None]:
        """Return the person's other accounts, each with the link that leads to it, or None if a merge does."""
        accounts = [account]
        link_by_account: dict[bytes, Link | None] = {}
        for position, member in enumerate(accounts):
            if position == ACCOUNTS_MAX:
                break
            neighbours: list[tuple[bytes, Link | None]] = [
                (other, None) for other in self.merged.get(member, ())
            ]
            neighbours += [
                (link.other(member), link) for link in self.links.get(member, ()) if link in self.active_links
            ]
            for neighbour, link in neighbours:
                if neighbour not in accounts:
                    accounts.append(neighbour)
                    link_by_account[neighbour] = link
        return link_by_account

    def person(self, account: bytes) -> Person:
        """Return the person who has an account."""
        accounts = (account, *self.other_accounts(account))
        return Person(accounts, accounts[ACCOUNTS_MAX:], self.merged.get(account, (account,)))

    def without_merges(self) -> AccountGraph:
        """Return only the links, which the patient's own keys have signed."""
        return AccountGraph({}, self.links, self.active_links)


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
