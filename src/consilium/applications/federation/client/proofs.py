"""Build the proofs that one network gives another from a node's receipts."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from consilium.applications.federation import contract
from consilium.applications.federation.contract import links
from consilium.client import CertifiedState, RpcClient
from consilium.contracts.api import protocol_version
from consilium.ledger.api import Refused, StateReader, StateStatement, codec, decode_receipt, light_client


class _Recorder:
    """A state source that reads every key at one height, and keeps the proofs."""

    def __init__(self, rpc: RpcClient, since: int | None) -> None:
        self._rpc = rpc
        self._since = since
        self.proof: light_client.ChainProof | None = None

    async def state(self, key: bytes) -> tuple[bytes | None, int]:
        height = None if self.proof is None else self.proof.header.height - 1
        raw = await self._rpc.state_receipt(key, height, self._since)
        try:
            receipt = decode_receipt(raw)
        except Refused as refusal:
            raise links.FORGED_PROOF(refusal.words) from None
        entry = receipt.statement
        if receipt.sealing is None or receipt.extension is not None:
            raise links.STALE_HEADER("the node is behind the trusted header")
        self.proof = self.proof or light_client.proof_of(receipt)
        if not isinstance(entry, StateStatement) or entry.key != key:
            raise links.FORGED_PROOF("the node proved something other than the requested entry")
        self.proof.entries.append(entry)
        return entry.value, receipt.header.height - 1


async def prove(
    rpc: RpcClient, rule: Callable[[StateReader], object], trusted_height: int
) -> light_client.ChainProof:
    """Return an unverified proof of the entries that a function reads, for a verifier who trusts a header's signers."""
    recorder = _Recorder(rpc, trusted_height - 1)
    await CertifiedState(recorder).judge(lambda state: rule(light_client.BoundedReads(state)))
    if recorder.proof is None:
        raise ValueError("the function reads no state")
    return recorder.proof


async def newer_header(rpc: RpcClient, link: links.Link, time_ms: int) -> light_client.ChainProof:
    """Return the verified proof of a linked network's newest header and protocol version.

    Raises Refused `federation.forged_proof`, `federation.stale_header`, `federation.future_header`,
    `federation.wrong_chain` or `rpc.*`.
    """
    status = await rpc.status()
    if status.get("chain_id") != link.network.chain_id.hex():
        raise links.WRONG_CHAIN("the node belongs to another network")
    proof = await prove(rpc, lambda state: protocol_version(state, time_ms), link.height)
    await asyncio.to_thread(links.verify_recent, link, proof, time_ms, links.PROOF_AGE_MS_MAX)
    contract.proved_version(proof)
    return proof


def follow_steps(proof: light_client.ChainProof) -> list[contract.Follow]:
    """Return the operations that lead to a proof's header, in order."""
    steps = light_client.split(proof, contract.PROOF_BYTES_MAX)
    return [contract.Follow(proof.header.chain_id, codec.encode(one)) for one in steps]
