"""The node job that follows the linked networks' headers, and reports the links that need attention."""

from __future__ import annotations

import asyncio
from typing import Final

from consilium.appkit import NodeContext
from consilium.applications.federation import contract
from consilium.applications.federation.client import proofs
from consilium.applications.federation.contract import links
from consilium.applications.federation.errors import EXPIRING, UNREACHABLE
from consilium.client import RpcClient, operation
from consilium.contracts.api import DAY_MS
from consilium.ledger.api import OK, Refused, ValidatorSet, light_client

REFRESH_MS: Final = DAY_MS
"""The age of a linked network's trusted header at which the job submits a newer one, even if nothing else has changed.
"""
WARNING_MS: Final = 30 * DAY_MS
ADDRESS_TIMEOUT_S: Final = 10.0


async def run(context: NodeContext) -> list[Refused]:
    """Submit a newer header for each linked network that needs one, and return the errors and expiry warnings."""
    current_links = await asyncio.to_thread(links.current_links, context.state())
    problems_per_link = await asyncio.gather(*(_follow_and_check(link, context) for link in current_links))
    return [problem for problems in problems_per_link for problem in problems]


def require_not_expiring(link: links.Link, time_ms: int) -> None:
    """Check that a link is trusted, and does not lapse within WARNING_MS."""
    remaining_ms = links.require_trusted(link, time_ms).expires_ms - time_ms
    if remaining_ms < WARNING_MS:
        raise EXPIRING(f"trust in {link.network.name} lapses in {remaining_ms // DAY_MS} days")


async def _follow_and_check(link: links.Link, context: NodeContext) -> list[Refused]:
    problems = []
    try:
        links.require_trusted(link, context.clock_ms())
    except Refused as refusal:
        return [refusal]
    try:
        if context.submit is not None:
            await _follow(link, context)
    except Refused as refusal:
        problems.append(Refused(refusal.code, f"{link.network.name}: {refusal.words}", refusal.entry))
    updated_link = await asyncio.to_thread(links.LINKS.get, context.state(), link.network.chain_id)
    try:
        require_not_expiring(updated_link or link, context.clock_ms())
    except Refused as refusal:
        problems.insert(0, refusal)
    return problems


async def _follow(link: links.Link, context: NodeContext) -> None:
    proof = await _fetch_newest_proof(link, context)
    header, version = proof.header, contract.proved_version(proof)
    has_changed = version != link.version or header.validators_hash != ValidatorSet(link.validators).hash
    if context.submit is not None and (has_changed or header.time_ms >= link.time_ms + REFRESH_MS):
        for step in await asyncio.to_thread(proofs.follow_steps, proof):
            code = await context.submit(operation("federation.follow", step))
            if code not in (OK, links.STALE_HEADER.code):  # If it is stale, another node was faster.
                raise Refused(code, f"the ledger did not accept the header at height {header.height}")
    await asyncio.to_thread(links.require_supported, context.state(), version, context.clock_ms())


async def _fetch_newest_proof(link: links.Link, context: NodeContext) -> light_client.ChainProof:
    """Return the newest valid proof from all of a link's addresses.

    All are queried, so that a lagging or dishonest node cannot hide a validator set change.
    """

    async def try_address(address: str) -> light_client.ChainProof | Refused:
        try:
            return await _fetch_proof(address, link, context.clock_ms())
        except Refused as refusal:
            return refusal

    replies = await asyncio.gather(*map(try_address, link.network.addresses))
    valid_proofs = [reply for reply in replies if not isinstance(reply, Refused)]
    if not valid_proofs:
        raise next(reply for reply in replies if isinstance(reply, Refused))
    return max(valid_proofs, key=lambda proof: proof.header.height)


async def _fetch_proof(address: str, link: links.Link, time_ms: int) -> light_client.ChainProof:
    try:
        async with asyncio.timeout(ADDRESS_TIMEOUT_S), RpcClient(address) as remote:
            return await proofs.newer_header(remote, link, time_ms)
    except TimeoutError:
        raise UNREACHABLE(f"{address} did not answer within {ADDRESS_TIMEOUT_S:g} s") from None
    except Refused as refusal:
        if refusal.code.startswith(f"{links.NAME}."):
            raise
        raise UNREACHABLE(f"{address}: {refusal}") from None
