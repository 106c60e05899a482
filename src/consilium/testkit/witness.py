"""A C2SP witness for demos and tests, and helpers that forge the receipts and histories that a witness should expose.

The witness keeps its state in memory, so it gives no assurance. Use an outside witness for a real network.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final, Self

import msgspec
import nacl.signing
from aiohttp import web

from consilium.client.rpc import RpcClient
from consilium.client.witnessing import checkpoints
from consilium.client.witnessing.checkpoints import LOG_KEY, WITNESS_KEY, Checkpoint, Signature, VerifierKey
from consilium.ledger import merkle
from consilium.ledger.block import Header, sign_seal
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis
from consilium.ledger.receipt_format import Sealing, decode_receipt, encode_receipt
from consilium.runtime.clock import wall_ms
from consilium.runtime.files import create_node_key

POLICY_FILE: Final = "witnesses.policy"


class LocalWitness:
    """An async context manager that serves `add-checkpoint` on loopback for the logs in `logs`."""

    def __init__(self, name: str = "witness.example") -> None:
        self._signer = nacl.signing.SigningKey.generate()
        self.key = VerifierKey(name, WITNESS_KEY, bytes(self._signer.verify_key))
        self.logs: list[VerifierKey] = []
        self.url = ""
        self._latest_by_origin: dict[str, Checkpoint] = {}
        app = web.Application()
        app.router.add_post("/add-checkpoint", self.add_checkpoint)
        self._runner = web.AppRunner(app, access_log=None, shutdown_timeout=0.1)

    async def __aenter__(self) -> Self:
        await self._runner.setup()
        await web.TCPSite(self._runner, "127.0.0.1", 0).start()
        self.url = f"http://127.0.0.1:{self._runner.addresses[0][1]}"
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._runner.cleanup()

    def cosign(self, checkpoint: Checkpoint, time_s: int) -> Signature:
        """Cosign a checkpoint without checking it."""
        signature = self._signer.sign(checkpoint.cosigned_message(time_s)).signature
        return Signature(self.key.name, self.key.id + time_s.to_bytes(checkpoints.TIME_BYTES) + signature)

    async def add_checkpoint(self, request: web.Request) -> web.StreamResponse:
        """Cosign a checkpoint if a known log signed it and it extends that log's last checkpoint."""
        try:
            head, _, note = checkpoints.decode_text(await request.read()).partition("\n\n")
            size_line, *proof_lines = head.split("\n")
            old_size = checkpoints.parse_number(size_line.removeprefix("old "))
            proof, new_checkpoint = (
                [checkpoints.parse_hash(line) for line in proof_lines],
                Checkpoint.parse(note),
            )
            if not any(
                new_checkpoint.signature_of(log) for log in self.logs if log.name == new_checkpoint.origin
            ):
                return web.Response(status=403)
        except Refused:
            return web.Response(status=400)
        old_checkpoint = self._latest_by_origin.get(
            new_checkpoint.origin, Checkpoint(new_checkpoint.origin, 0, merkle.EMPTY_ROOT)
        )
        if old_size != old_checkpoint.size:
            return web.Response(status=409, text=f"{old_checkpoint.size}\n", content_type="text/x.tlog.size")
        if not merkle.verify_consistency(
            old_checkpoint.size, old_checkpoint.root, new_checkpoint.size, new_checkpoint.root, proof
        ):
            return web.Response(status=422)
        self._latest_by_origin[new_checkpoint.origin] = new_checkpoint
        return web.Response(text=str(self.cosign(new_checkpoint, wall_ms() // 1000)))


def create_log(path: Path, name: str, chain_id: bytes) -> VerifierKey:
    """Create the key file of a node's log, and return its verifier key."""
    return VerifierKey(checkpoints.origin_of(name, chain_id), LOG_KEY, create_node_key(path).public)


def policy_text(logs: Sequence[VerifierKey], witness: VerifierKey, url: str) -> str:
    """Return the text of a witness policy file that lists these logs and requires the cosignature of this
    one witness.
    """
    return "".join(f"log {log}\n" for log in logs) + f"witness outside {witness} {url}\nquorum outside\n"


def backdated(raw_receipt: bytes, backdate_ms: int, genesis: Genesis, keys: Sequence[SigningKey]) -> bytes:
    """Forge a receipt whose header has an earlier time, with the keys of the founding validators."""
    receipt, validators = decode_receipt(raw_receipt), genesis.validator_set
    header = msgspec.structs.replace(receipt.header, time_ms=receipt.header.time_ms - backdate_ms)
    keys_by_public_key = {key.public: key for key in keys}
    signers = [keys_by_public_key[public_key] for public_key in validators.keys[: validators.quorum]]
    commit_signatures = b"".join(
        sign_seal(key, header.chain_id, header.height, 0, header.hash) for key in signers
    )
    sealing = Sealing(0, (1 << validators.quorum) - 1, commit_signatures)
    return encode_receipt(msgspec.structs.replace(receipt, header=header, extension=None, sealing=sealing))


class SecondHistory:
    """A forged chain history. It has the real chain's headers up to a forged header, and is longer than the real
    chain.
    """

    EXTRA_HEADERS: Final = 10_000

    def __init__(self, header_hashes: Sequence[bytes]) -> None:
        self._nodes: dict[merkle.NodePosition, bytes] = {}
        self._tree = merkle.MountainRange()
        for header_hash in header_hashes:
            self._tree, completed_nodes = self._tree.grow(merkle.leaf_hash(header_hash))
            self._nodes.update(completed_nodes)

    @classmethod
    async def with_header(cls, rpc: RpcClient, forged_header: Header) -> SecondHistory:
        """Build the history that contains a forged header."""
        shared_hashes = [
            (await rpc.block(height)).block.header.hash for height in range(forged_header.height)
        ]
        return cls([*shared_hashes, *[forged_header.hash] * cls.EXTRA_HEADERS])

    def checkpoint(self, origin: str, seed: bytes) -> Checkpoint:
        """Return the history's checkpoint, signed with a log's key."""
        return Checkpoint(origin, self._tree.count, self._tree.root()).signed(seed)

    def consistency_proof(self, old_size: int, size: int) -> tuple[bytes, ...]:
        """Return the proof that this history at `size` extends its prefix of `old_size` headers."""
        return merkle.consistency_proof(self._nodes.__getitem__, old_size, size)

    def path(self, height: int) -> tuple[bytes, ...]:
        """Return the Merkle inclusion path from the header at `height` to the root of this forged history."""
        return merkle.history_proof(self._nodes.__getitem__, height, self._tree.count).path
