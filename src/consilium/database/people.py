"""Answer the question "which accounts belong to this person?" for one institution.

    person = await People(session, database).of(account)

For example, reception has merged Ada's duplicate registration, and Ada has linked her account at another hospital.
`person.merged` then has two accounts, and `person.accounts` has all three. Restrictions and notices apply to every
account. A permission never does, so a caller must open each account under its own decision.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import partial
from typing import TYPE_CHECKING, Final

from consilium.client.certified_state import RepeatedRules
from consilium.client.linking import document
from consilium.client.linking.document import Link
from consilium.client.linking.person import ACCOUNTS_MAX, AccountGraph, Person
from consilium.database import account_links, referrals, staff_merges
from consilium.database.connection import Database, DatabaseTransaction
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

if TYPE_CHECKING:
    from consilium.client.session import Session

SCHEMA: Final = account_links.SCHEMA
"""Prepare this store before you call a function that takes a transaction."""


class People:
    """Finds persons. Without a database, each account is a person. Methods raise Refused `database.*` or `rpc.*`."""

    def __init__(self, session: Session, database: Database | None) -> None:
        self._session = session
        self._database = database
        self._is_prepared = False
        self._link_checks = RepeatedRules()

    async def of(self, account: bytes) -> Person:
        """Return the person who has an account. Only a person with a link needs the node."""
        return (await self.graph([account])).person(account)

    async def of_many(self, accounts: Collection[bytes]) -> dict[bytes, Person]:
        """Return the person of each account."""
        graph = await self.graph(accounts)
        return {account: graph.person(account) for account in accounts}

    async def graph(self, accounts: Collection[bytes]) -> AccountGraph:
        """Return the merges and links around these accounts, after asking the ledger which links are in effect."""
        graph = await self.stored_graph(accounts)
        if not (links := list({link for own_links in graph.links.values() for link in own_links})):
            return graph
        rules = [(link.accounts, partial(document.is_active, link=link)) for link in links]
        states = dict(zip(links, await self._link_checks.judge(self._session.rpc.states, rules), strict=True))
        for link, is_active in states.items():
            if is_active != (link in graph.active_links):
                await self._save(link, is_active)
        return AccountGraph(graph.merged, graph.links, {link for link in links if states[link]})

    async def stored_graph(self, accounts: Collection[bytes]) -> AccountGraph:
        """Return `graph` without asking the ledger, for work that must continue while the node is unreachable."""
        if self._database is None or not accounts:
            return AccountGraph()
        if not self._is_prepared:
            await self._database.query(self._database.prepare, SCHEMA)
            self._is_prepared = True
        return await self._database.query_shared(_read_graph, self._database, frozenset(accounts))

    async def link_record_ids(self, account: bytes) -> set[bytes]:
        """Return the ids of the records that hold or end an account's stored links. They have no clinical content."""
        links = (await self.stored_graph([account])).links.get(account, ())
        halves = [half for link in links for half in link.halves]
        return {bytes(record_id) for half in halves for record_id in (half.record, half.end)}

    async def add_link(self, link: Link, *, is_active: bool = True) -> bool:
        """Store a verified link, and return whether it is new. It counts once both accounts have recorded it."""
        account = bytes(link.accounts[0])
        if link in (await self.stored_graph([account])).links.get(account, ()):
            return False
        await self._save(link, is_active)
        return True

    async def _save(self, link: Link, is_active: bool) -> None:
        def save(database: Database) -> None:
            database.prepare(referrals.SCHEMA)
            with database.write() as transaction:
                account_links.save(transaction, link, is_active=is_active)
                referrals.wake_all(transaction, map(bytes, link.accounts))

        try:
            if self._database is not None:
                await self._database.run(save, self._database)
        except Refused as refusal:
            if refusal.code != "database.erased":
                raise


def person_in(transaction: DatabaseTransaction, account: bytes, state: StateReader | None = None) -> Person:
    """Return a person inside a transaction. This blocks.

    A node passes the ledger's `state`. Without it, each link has the status that `People` last saw, so use the linked
    accounts only to restrict something, and never to disclose data.
    """
    graph = graph_in(transaction, [account])
    return (graph if state is None else checked_graph(graph, state)).person(account)


def checked_graph(graph: AccountGraph, state: StateReader) -> AccountGraph:
    """Return a stored graph in which exactly those links are active that the ledger confirms."""
    links = {link for own_links in graph.links.values() for link in own_links}
    return AccountGraph(
        graph.merged, graph.links, {link for link in links if document.is_active(state, link)}
    )


def graph_in(transaction: DatabaseTransaction, accounts: Collection[bytes]) -> AccountGraph:
    """Return the stored merges and links that can be reached from these accounts. This blocks."""
    graph, visited_accounts, next_accounts = AccountGraph(), set(accounts), set(accounts)
    for _ in range(ACCOUNTS_MAX):
        neighbours: set[bytes] = set()
        for patient in staff_merges.patients_among(transaction, next_accounts - graph.merged.keys()).values():
            graph.merged.update(dict.fromkeys(patient.accounts, patient.accounts))
            neighbours.update(patient.accounts)
        for account, stored_links in account_links.among(transaction, next_accounts).items():
            graph.links[account] = [stored.link for stored in stored_links]
            graph.active_links.update(stored.link for stored in stored_links if stored.was_active)
            neighbours.update(stored.link.other(account) for stored in stored_links)
        if not (next_accounts := neighbours - visited_accounts):
            break
        visited_accounts |= next_accounts
    return graph


def _read_graph(database: Database, accounts: Collection[bytes]) -> AccountGraph:
    with database.read() as transaction:
        return graph_in(transaction, accounts)
