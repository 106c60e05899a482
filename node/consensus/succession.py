"""Prove to a validator that a chain which it has lost is still running under other validators.

Suppose that a founder invites three members, restores a backup from before they joined, and recovers alone. A lost
block proves no mistake, because anyone can keep one after a correct recovery. The members therefore send a
*succession*: the certified blocks that changed the validators, and their tip. The founder follows these from its own
signature to a quorum's recent block, which no single member can produce.
"""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Callable
from typing import Annotated, Final

import msgspec

from consilium.consensus.forks import RivalBlock
from consilium.consensus.generations import certified_in
from consilium.ledger import codec
from consilium.ledger.block import CommitCertificate, Header, check_certified
from consilium.ledger.errors import InvariantBroken, PeerFault, Refused
from consilium.ledger.merkle import InclusionProof, leaf_hash, verify_inclusion
from consilium.ledger.validators import Validator, ValidatorSet
from consilium.p2p.frame import FRAME_BYTES_MAX
from consilium.storage.chain import ChainStore

PREFIX: Final = b"succession/1"
"""Distinguishes a succession from a handover, which travels in the same way."""
STEPS_MAX: Final = 64
BYTES_MAX: Final = FRAME_BYTES_MAX - len(PREFIX)


class Step(codec.Wire, frozen=True):
    """A certified header, with the validator set that it names."""

    header: Header
    certificate: CommitCertificate
    validators: list[Validator]
    ancestry: InclusionProof | None = None
    """The proof that the header's history contains the previous step's header."""


class Succession(codec.Wire, frozen=True):
    """A chain's latest changes of the validator set, oldest first, followed by its tip."""

    steps: Annotated[list[Step], msgspec.Meta(min_length=2, max_length=STEPS_MAX)]


def encode(store: ChainStore) -> bytes | None:
    """Return a chain's succession, or None if it would prove nothing. This blocks."""
    tip_height = store.tip.height
    steps: list[Step] = []
    for height in (*store.set_changes(0, tip_height), tip_height)[-STEPS_MAX:]:
        with contextlib.suppress(Refused, InvariantBroken):  # A node that began with a snapshot may lack it.
            header, certificate = store.header(height), store.certificate(height)
            if certificate is not None:
                validators = store.validators(header.validators_hash).validators
                ancestry = store.history_proof(steps[-1].header.height, height) if steps else None
                steps.append(Step(header, certificate, list(validators), ancestry))
    if len(steps) <= 1 or len(steps[-1].certificate.seals) == 1:
        return None
    while len(body := codec.encode(Succession(steps))) > BYTES_MAX:
        del steps[0]
    return PREFIX + body


def running_rival(
    body: bytes, store: ChainStore, tip: Header, since_ms: int, is_own_key: Callable[[bytes], bool]
) -> RivalBlock | None:
    """Return the first block of a succession that this chain has lost, if its chain has a block after `since_ms`.

    The caller must decide whether it trusts that block's signers. This blocks.

    Raises:
        PeerFault: The succession is malformed.
        Refused: The encoding or a certificate is invalid.
    """

    def is_stored(step: Step) -> bool:
        return step.header.height <= tip.height and step.header == store.header(step.header.height)

    all_steps = codec.decode(body.removeprefix(PREFIX), Succession, BYTES_MAX).steps
    steps = list(itertools.dropwhile(is_stored, all_steps))
    if (
        len(steps) <= 1
        or steps[-1].header.time_ms <= since_ms
        or not _is_lost(steps[0], store, tip, is_own_key)
    ):
        return None
    try:
        store.validators(steps[0].header.validators_hash)
    except InvariantBroken:  # Anyone can invent a validator set.
        return None
    signers = [signer.key for signer in _verified_signers(steps[0], tip.chain_id)]
    for earlier_step, step in itertools.pairwise(steps):
        if step.header.validators_hash != earlier_step.header.next_validators_hash:
            raise PeerFault("the succession skips a change of the validators")
        # Otherwise anyone could follow a discarded block with the tip of this node's own chain.
        if not _descends_from(step, earlier_step.header):
            raise PeerFault("the succession has a block that does not descend from the previous one")
        if len({signer.institution for signer in _verified_signers(step, tip.chain_id)}) == 1:
            return None  # One member could invent this step and all later ones.
    return RivalBlock(steps[0].header, certified_in(steps[0].certificate), signers, is_continued=True)


def _is_lost(step: Step, store: ChainStore, tip: Header, is_own_key: Callable[[bytes], bool]) -> bool:
    """Return whether a block that the chain lacks cannot be one that this node has yet to fetch or store."""
    if step.header.height <= tip.height:
        return True
    if len(step.validators) == 1 and is_own_key(step.validators[0].key):
        return (
            step.header.parent != tip.hash
        )  # A healthy node signs the child of its tip before it stores that block.
    own_certificate = store.certificate(tip.height)
    return own_certificate is not None and certified_in(own_certificate) > certified_in(step.certificate)


def _descends_from(step: Step, ancestor: Header) -> bool:
    return step.ancestry is not None and verify_inclusion(
        leaf_hash(ancestor.hash),
        ancestor.height,
        step.header.height,
        step.ancestry.path,
        step.header.history_root,
    )


def _verified_signers(step: Step, chain_id: bytes) -> list[Validator]:
    if step.header.chain_id != chain_id:
        raise PeerFault("the header belongs to another network")
    try:
        validators = ValidatorSet(step.validators)
    except ValueError as error:
        raise PeerFault(f"the succession has an invalid validator set: {error}") from None
    check_certified(step.header, step.certificate, validators)
    return [validators.validators[seal.validator] for seal in step.certificate.seals]
