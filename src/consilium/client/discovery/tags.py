"""Turn a patient's keys into tags with the members' threshold OPRF, and set up its key without an operator."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Sequence
from typing import Final

from nacl.utils import random

from consilium.client.crypto import tag_keys, tagging
from consilium.client.crypto.release import Partial
from consilium.client.crypto.sharing import CUSTODIANS_MAX
from consilium.client.crypto.tag_keys import DEAL_BYTES_MAX, Deal, Plan, TagKey
from consilium.client.discovery import messages
from consilium.client.discovery.calls import Members, ask_each
from consilium.client.operations.identity import patients
from consilium.client.rpc import patients as rpc
from consilium.ledger import codec
from consilium.ledger.errors import Refused

USE: Final = "discovery"
DUMMY_KEY_BYTES: Final = 32


def first_plan(chain_id: bytes, providers: Sequence[bytes]) -> Plan:
    """Return the plan for a new key among the providers that run validators. No faulty minority can compute a tag."""
    members = sorted(providers)[:CUSTODIANS_MAX]
    return tag_keys.plan(chain_id, members, min(len(members), max(2, (len(members) + 2) // 3)))


async def set_up_key(members: Members, providers: Sequence[bytes]) -> TagKey:
    """Return the tag key. If the session's node has none, fetch the members' key, or generate one with them.

    Any provider can drive this, and several can do so at once, because each node has only one contribution.

    Raises:
        Refused: `patients.too_few_deals` while a provider does not answer, `patients.*` or `rpc.*`.
    """
    session = members.session
    if await rpc.tag_key(session.rpc):
        return await patients.tag_key(session)
    answers = await ask_each(
        [member for member in providers if member in members.nodes],
        lambda member: members.call(member, messages.GetDeals(), messages.Deals),
    )
    deals = _agreed_deals(answers, session.identity)
    await ask_each(
        [
            member
            for member, answer in answers.items()
            if isinstance(answer, Refused) or not answer.is_installed
        ],
        lambda member: _offer(members, member, deals),
    )
    if not await rpc.tag_key(session.rpc):
        await patients.install(session, deals)
    return await patients.tag_key(session)


async def tags_of(
    members: Members, key: TagKey, keys: Sequence[bytes], *, is_emergency: bool = False
) -> list[bytes]:
    """Return the tag of each key. Raises Refused `patients.too_few_parts`."""
    padded_keys = [*keys, *(random(DUMMY_KEY_BYTES) for _ in range(messages.LOCATORS - len(keys)))]
    requests = await asyncio.to_thread(lambda: [tagging.blind(padded_key) for padded_key in padded_keys])
    evaluation = messages.Evaluate(key.digest(), [request.point for request in requests], is_emergency)

    async def partials_of(member: bytes) -> list[Partial]:
        try:
            partials: list[Partial] = await members.call(member, evaluation, messages.Partials)
        except Refused as refusal:
            if refusal.code != "patients.no_share":
                raise
            await _offer(
                members, member, await rpc.tag_key(members.session.rpc)
            )  # It was down during the set-up.
            partials = await members.call(member, evaluation, messages.Partials)
        index = key.members.index(member) + 1
        used_pairs = list(zip(partials[: len(keys)], requests, strict=False))
        if not await asyncio.to_thread(
            lambda: all(
                partial.index == index and tagging.part_is_valid(partial, key, request.point)
                for partial, request in used_pairs
            )
        ):
            raise Refused("patients.bad_part", member.hex())
        return partials

    unasked_members = [member for member in members.nodes if member in key.members]
    partial_lists: list[list[Partial]] = []
    errors: list[str] = []
    while (missing_count := key.threshold - len(partial_lists)) > 0:
        if not unasked_members:
            raise Refused("patients.too_few_parts", "; ".join(errors))
        asked_members, unasked_members = unasked_members[:missing_count], unasked_members[missing_count:]
        for member, answer in (await ask_each(asked_members, partials_of)).items():
            if isinstance(answer, Refused):
                errors.append(f"{member.hex()}: {answer.words}")
            else:
                partial_lists.append(answer)
    return await asyncio.to_thread(
        lambda: [
            tagging.finish(request, key, [partials[position] for partials in partial_lists], USE)
            for position, request in enumerate(requests[: len(keys)])
        ]
    )


def _agreed_deals(answers: dict[bytes, messages.Deals | Refused], own_id: bytes) -> list[Deal]:
    """Return the contributions to install: those of the members' existing key, or else each member's own."""
    offers = [answer for answer in answers.values() if not isinstance(answer, Refused)]
    installed_counts = Counter(tuple(sorted(offer.deals)) for offer in offers if offer.is_installed)
    for encoded_deals, count in installed_counts.most_common(1):
        deals = [codec.decode(raw, Deal, DEAL_BYTES_MAX) for raw in encoded_deals]
        # A minority must not give a newcomer a key whose secret it knows.
        other_count = len(answers.keys() - {own_id})
        if 2 * count > other_count or any(deal.dealer == own_id for deal in deals):
            return deals
    deals = [
        codec.decode(raw, Deal, DEAL_BYTES_MAX)
        for offer in offers
        if not offer.is_installed
        for raw in offer.deals
    ]
    if installed_counts or not deals or {deal.dealer for deal in deals} != {*deals[0].plan.members}:
        errors = (
            f"{member.hex()}: {answer.words}"
            for member, answer in answers.items()
            if isinstance(answer, Refused)
        )
        raise Refused("patients.too_few_deals", "; ".join(errors) or "the providers have different tag keys")
    return deals


async def _offer(members: Members, member: bytes, deals: Sequence[Deal]) -> None:
    for deal in deals:
        await members.call(member, messages.OfferDeal(codec.encode(deal)))
