"""Let an account join the links of the accounts that are merged with it, because other providers know no merges."""

from __future__ import annotations

from msgspec.structs import replace

from consilium.client.discovery import messages, permissions
from consilium.database.exchange import matches
from consilium.database.exchange.matches import Match
from consilium.database.exchange.registrations import Join, Registration
from consilium.gateway.workflows.exchange import search_steps
from consilium.gateway.workflows.exchange.choice_steps import Standing
from consilium.gateway.workflows.exchange.turn import Turn
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader


async def withdraw_joins(turn: Turn) -> None:
    """Withdraw each request whose merge or link has ended, so that no reviewer keeps a stranger's details."""
    if not turn.registration.joins:
        return
    link_records = {link.record for link in await turn.read(matches.of_merged_accounts, turn.account)}
    for link_record in turn.registration.joins.keys() - link_records:
        await turn.attempt(_withdraw(turn, link_record))


async def _withdraw(turn: Turn, link_record: bytes) -> None:
    join = turn.registration.joins[link_record]
    if join.member in turn.other_providers:
        await turn.members.call(join.member, messages.WithdrawJoin(join.other, turn.account))

    def forget(stored: Registration) -> Registration:
        # The provider has deleted the pair, which the account's own details or another merge may still justify.
        return replace(
            stored,
            joins={
                record: replace(kept, round=None) if kept.other == join.other else kept
                for record, kept in stored.joins.items()
                if record != link_record
            },
            results={member: result for member, result in stored.results.items() if member != join.member},
        )

    await turn.change(forget)


async def join_links(turn: Turn, standing: Standing) -> bool:
    """Ask to join each link of a merged account, once in each round. Return whether that has linked an account."""
    merged_links = {link.other: link for link in await turn.read(matches.of_merged_accounts, turn.account)}
    if not merged_links:
        return False
    own_matches = await turn.read(matches.of_account, turn.account)
    linked_accounts = {match.other for match in own_matches if match.state == "linked"}
    members, is_linked = search_steps.permitted_members(turn, standing), False
    for link in merged_links.values():
        join = turn.registration.joins.get(link.record)
        is_answered = join is not None and join.round == turn.registration.round
        if link.member in members and link.other not in linked_accounts and not is_answered:
            try:
                is_linked |= await _join(turn, link)
            except Refused as refusal:
                turn.errors.append(refusal)
    return is_linked


async def _join(turn: Turn, link: Match) -> bool:
    search_round = turn.registration.round
    accounts, query = (await turn.people.of(turn.account)).accounts, await search_steps.query_of(turn)

    def is_permitted(state: StateReader) -> bool:
        is_private = query.is_private or link.is_private
        return (
            # An announced refusal may fit only the details of the account that is already linked.
            permissions.is_sharing(state, accounts)
            and not permissions.denies(state, accounts, link.member, turn.now_ms)
            and not (is_private and permissions.is_represented(state, accounts, turn.now_ms))
        )

    async def store(answered_round: int | None) -> None:
        join = Join(link.other, link.member, answered_round)
        await turn.change(lambda stored: replace(stored, joins=stored.joins | {link.record: join}))

    if not await turn.judge(is_permitted):
        return False
    await store(None)  # The request must be withdrawn later even if its answer is lost.
    grade = await search_steps.search_at(turn, query, link.member, link)
    await store(search_round)
    return grade == "certain"
