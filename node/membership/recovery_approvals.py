"""Require two operators for a validator's part in a quorum recovery, if its institution has declared operators.

A halted ledger cannot store approvals. `consilium network recover --wallet` therefore saves each operator's signature
in the node's data folder, and the node checks them against the operators in its last certified state. It also sends
them to its peers, which check them again (`recovery_peers`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from pathlib import Path
from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.network import operator_list, rules
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, SigningKey, Tag, verify
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.node.consensus.executor import Executor
from consilium.node.recovery.requests import Request
from consilium.node.recovery.service import RecoveryService
from consilium.runtime.files import exists, read_bounded, write_atomically

FILE: Final = "quorum-recovery.signatures"
SIGNATURES_MAX: Final = 32
SIGNATURES_BYTES_MAX: Final = 16 + SIGNATURES_MAX * 192

_TAG: Final = Tag("consilium/operator-recovery/1")


class Step(codec.Wire, frozen=True):
    """The step of a recovery that an operator signs. `generation` is the one that the node was in at the time."""

    action: Literal["approve", "confirm"]
    generation: codec.Uint
    block_hash: Annotated[bytes, msgspec.Meta(max_length=32)]
    distrust_vote_log: bool

    @classmethod
    def of(cls, request: Request) -> Step:
        """Return a request's step. A confirmation names no block, because the chain has continued by then."""
        block_hash = request.block_hash if request.action == "approve" else b""
        return cls(request.action, request.generation, block_hash, request.distrust_vote_log)

    def digest(self, chain_id: bytes, validator: bytes) -> Digest:
        """Return the digest that an operator signs to allow one validator this step."""
        return _TAG.digest(codec.encode((chain_id, validator, self)))


class SignedStep(codec.Wire, frozen=True):
    """One operator's signature on a step."""

    step: Step
    key: codec.Bytes32
    signature: codec.Bytes64


class Signatures(codec.Wire, frozen=True):
    """The signatures of one validator's operators, as its file stores them and its peers receive them."""

    steps: Annotated[list[SignedStep], msgspec.Meta(max_length=SIGNATURES_MAX)]

    def verified(self, chain_id: bytes, validator: bytes) -> list[SignedStep]:
        """Return the signatures that are valid for a validator. This does not check that the signers are operators."""
        return [
            signed_step
            for signed_step in self.steps
            if verify(signed_step.key, signed_step.step.digest(chain_id, validator), signed_step.signature)
        ]


def add_signature(data_dir: Path, key: SigningKey, chain_id: bytes, validator: bytes, step: Step) -> None:
    """Save an operator's signature for the node, in place of the same operator's earlier one for the same action."""
    signed_steps = [
        signed_step
        for signed_step in read_signatures(data_dir).steps
        if (signed_step.key, signed_step.step.action) != (key.public, step.action)
    ]
    signed_steps.append(SignedStep(step, key.public, key.sign(step.digest(chain_id, validator))))
    write_atomically(data_dir / FILE, codec.encode(Signatures(signed_steps[-SIGNATURES_MAX:])))


def read_signatures(data_dir: Path) -> Signatures:
    """Return the signatures that this node's operators have saved. Raises Refused `recovery.refused`."""
    path = data_dir / FILE
    if not exists(path):
        return Signatures([])
    try:
        return codec.decode(read_bounded(path, SIGNATURES_BYTES_MAX), Signatures, SIGNATURES_BYTES_MAX)
    except Refused as refusal:
        raise Refused(
            "recovery.refused", f"{path} is damaged ({refusal.code}), so delete it and sign again"
        ) from None


def missing_signatures(executor: Executor, institution: bytes, signers: Collection[bytes]) -> int:
    """Return how many more of an institution's operators must sign, according to the last certified state.

    This is zero for an institution without operators. It blocks on disk I/O.
    """
    state: StateReader
    try:
        state = executor.store.certified_state
    except Refused:  # A node that has just installed a snapshot has no earlier state.
        state = executor.store.state
    current_list = operator_list.declared(state, institution)
    if current_list is None:
        return 0
    if rules.shared_version(state, executor.context.parent.time_ms) < rules.POWERS_VERSION_MIN:
        return 0
    signer_count = sum(operator.key in signers for operator in current_list.operators)
    return max(0, operator_list.APPROVALS_NEEDED - signer_count)


class GuardedRecoveryService(RecoveryService):
    """A recovery service that acts on a request only if two of the institution's operators have signed it."""

    async def execute(self, request: Request) -> None:
        """Check the operators' signatures, and carry out the request. Raises Refused `recovery.refused`."""
        await asyncio.to_thread(self._require_operators, request)
        await super().execute(request)

    def _require_operators(self, request: Request) -> None:
        context = self._executor.context
        index = context.validators.index(self._key)
        if index is None:
            return  # The coordinator refuses the requests of a node that is not a validator.
        signers = [
            signed_step.key
            for signed_step in read_signatures(self._data_dir).verified(context.chain_id, self._key)
            if signed_step.step == Step.of(request)
        ]
        institution, needed_count = (
            context.validators.validators[index].institution,
            operator_list.APPROVALS_NEEDED,
        )
        if missing_count := missing_signatures(self._executor, institution, signers):
            raise Refused(
                "recovery.refused",
                f"{needed_count - missing_count} of {needed_count} operators have signed this step: "
                "each must run the same command with --wallet and their own operator's wallet",
            )
