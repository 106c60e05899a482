"""Build light-client proofs for another network from a node's receipts."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from consilium.applications.federation import contract
from consilium.applications.federation.contract import links
from consilium.client import CertifiedState, RpcClient
from consilium.contracts.api import protocol_version
from consilium.ledger.api import Refused, StateReader, StateStatement, codec, decode_receipt, light_client


class _ProofRecorder:
    """A state source that reads every key at one height, and keeps the proofs."""

    def __init__(self, rpc: RpcClient, since_height: int | None) -> None:
        self._rpc = rpc
        self._since_height = since_height
        self.proof: light_client.ChainProof | None = None

    async def state(self, key: bytes) -> tuple[bytes | None, int]:
        height = None if self.proof is None else self.proof.header.height - 1
        raw = await self._rpc.state_receipt(key, height, self._since_height)
        try:
            receipt = decode_receipt(raw)
        except Refused as refusal:
            raise links.FORGED_PROOF(refusal.words) from None
        statement = receipt.statement
        if receipt.sealing is None or receipt.extension is not None:
            raise links.STALE_HEADER("the node is behind the trusted header")
        self.proof = self.proof or light_client.proof_of(receipt)
        if not isinstance(statement, StateStatement) or statement.key != key:
            raise links.FORGED_PROOF(
                "the node gave no Merkle proof of the requested entry, which may need its token"
            )
        self.proof.entries.append(statement)
        return statement.value, receipt.header.height - 1


async def prove(
    rpc: RpcClient, read_state: Callable[[StateReader], object], trusted_height: int
) -> light_client.ChainProof:
    """Return an unverified proof of the state entries that `read_state` reads.

    The proof is for a verifier that already trusts the validators at `trusted_height`.
    """
    recorder = _ProofRecorder(rpc, trusted_height - 1)
    await CertifiedState(recorder).judge(lambda state: read_state(light_client.BoundedReads(state)))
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
    """Split a light-client proof into `federation.follow` operations that each fit the size limit. Submitting them in
    order makes this network trust the proof's header.
    """
    steps = light_client.split(proof, contract.PROOF_BYTES_MAX)
    return [contract.Follow(proof.header.chain_id, codec.encode(step)) for step in steps]
