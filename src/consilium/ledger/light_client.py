"""Verify another chain's headers and state, starting from a validator set that the caller trusts.

A `ChainProof` has the parts of one or more state receipts of the same height, without their repetitions, so that it
fits in an operation. Everything in it is untrusted, including the state's values.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Annotated, Final

import msgspec

from consilium.ledger import codec
from consilium.ledger.block import BLOCK_VERSION, Header, check_certified
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.ledger.receipt import certificate_of, set_after
from consilium.ledger.receipt_format import SET_CHANGES_MAX, Receipt, Sealing, SetChange, StateStatement
from consilium.ledger.state import StateReader
from consilium.ledger.trie_proof import verify_state
from consilium.ledger.validators import ValidatorSet

ENTRIES_MAX: Final = 8
READS_MAX: Final = 32
"""The maximum number of reads that a contract function may make in another chain's state.

Without the limit, untrusted state could keep the function running, for example with identities that sponsor each other
in a cycle.
"""


class ChainProof(codec.Wire, frozen=True):
    """A signed header, the validator set changes that lead to its signers, and entries of the state that it
    certifies.
    """

    changes: Annotated[list[SetChange], msgspec.Meta(max_length=SET_CHANGES_MAX)]
    header: Header
    sealing: Sealing
    entries: Annotated[list[StateStatement], msgspec.Meta(max_length=ENTRIES_MAX)]

    @property
    def first(self) -> Header:
        """The oldest header, whose signers the verifier must already trust."""
        return self.changes[0].header if self.changes else self.header

    def since(self, height: int) -> ChainProof:
        """Return a shorter proof for a verifier that already trusts the signers of the header at `height`."""
        changes = [change for change in self.changes if change.header.height >= height]
        return msgspec.structs.replace(self, changes=changes)


def proof_of(receipt: Receipt, entries: Sequence[StateStatement] = ()) -> ChainProof:
    """Return the proof of a receipt's newest header. Raises Refused `receipt.untrusted` if it is unsigned."""
    if receipt.sealing is None:
        raise Refused("receipt.untrusted", "the receipt has no commit signatures")
    return ChainProof(receipt.changes, receipt.top, receipt.sealing, list(entries))


def verify_header(proof: ChainProof, chain_id: bytes, trusted: ValidatorSet) -> list[ValidatorSet]:
    """Verify a proof's headers, and return the validator sets from `trusted` to the one that signed the newest.

    Raises Refused `receipt.wrong_chain`, `receipt.invalid` or `certificate.invalid`.
    """
    validator_sets, height = [trusted], 0
    steps: list[SetChange | ChainProof] = [*proof.changes, proof]
    for step in steps:
        header = step.header
        if header.chain_id != chain_id:
            raise Refused("receipt.wrong_chain", f"the header belongs to chain {header.chain_id.hex()[:16]}…")
        if header.version != BLOCK_VERSION or header.height <= height:
            raise Refused("receipt.invalid", "a header has an unknown version, or is out of order")
        check_certified(header, certificate_of(header, step.sealing), validator_sets[-1])
        if isinstance(step, SetChange):
            validator_sets.append(set_after(validator_sets[-1], step))
        height = header.height
    return validator_sets


def evaluate[T](proof: ChainProof, rule: Callable[[StateReader], T]) -> T:
    """Run a contract function on the entries of a proof whose header is verified, and return its result.

    Raises Refused `receipt.invalid` if an entry is forged, missing or malformed, and the function's own errors.
    """
    for statement in proof.entries:
        if not verify_state(proof.header.state_root, statement.key, statement.value, statement.proof):
            raise Refused("receipt.invalid", "a state proof does not lead to the header's state root")
    try:
        return rule(BoundedReads(_ProvedState(proof.entries)))
    except InvariantBroken:  # The other chain's state is broken. This node's is not, so it must not halt.
        raise Refused("receipt.invalid", "a state entry is malformed") from None


def split(proof: ChainProof, bytes_max: int) -> list[ChainProof]:
    """Split a long proof into steps. A verifier who has accepted one step trusts the signers that the next needs."""
    steps = []
    while proof.changes and len(codec.encode(proof)) > bytes_max:
        count = 1
        while count + 1 < len(proof.changes) and len(codec.encode(_prefix(proof, count + 1))) <= bytes_max:
            count += 1
        steps.append(_prefix(proof, count))
        proof = msgspec.structs.replace(proof, changes=proof.changes[count:])
    return [*steps, proof]


def _prefix(proof: ChainProof, count: int) -> ChainProof:
    """Return a shortened proof that has only the first `count` validator set changes and ends at the next header."""
    last_step = proof.changes[count] if count < len(proof.changes) else proof
    return ChainProof(proof.changes[:count], last_step.header, last_step.sealing, [])


class BoundedReads:
    """A reader of another chain's state that raises Refused `receipt.invalid` after READS_MAX reads."""

    def __init__(self, state: StateReader) -> None:
        self._state = state
        self._reads = 0

    def get(self, key: bytes) -> bytes | None:
        """Implement `ledger.state.StateReader`."""
        self._reads += 1
        if self._reads > READS_MAX:
            raise Refused("receipt.invalid", f"the proof needs more than {READS_MAX} reads")
        return self._state.get(key)


class _ProvedState:
    def __init__(self, entries: Sequence[StateStatement]) -> None:
        self._values = {statement.key: statement.value for statement in entries}

    def get(self, key: bytes) -> bytes | None:
        if key not in self._values:
            raise Refused("receipt.invalid", "the proof lacks a state entry")
        return self._values[key]
