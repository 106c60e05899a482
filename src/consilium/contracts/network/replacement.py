"""Validator key replacement: an institution rotates its validator's key without a vote.

Both the old and the new key sign, so neither the institution's wallet nor a stolen node key is enough alone. The
set keeps its size and institutions. A replacement must be the first change to the set in its block, and
replacements are at least SPACING_MS apart, because a node is briefly silent while it switches keys.

Replacement does not clear faults. A key with a proved fault cannot be replaced; the institutions vote on that
validator. A fault proved later, or a vote to remove the validator, also applies to the successor key.

Available from protocol version 4. docs/internals/consensus.md, "A validator's key is replaced", explains why this
is safe.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from consilium.contracts.kernel import fields
from consilium.contracts.kernel.operation import Contract, OperationSpec, Quota
from consilium.contracts.network import governance, key_switch, withdrawal
from consilium.contracts.network.ballot import REPLACED, ValidatorChanged
from consilium.contracts.network.key_switch import (
    LAST_REPLACEMENT,
    OWN_SPACING_MS as OWN_SPACING_MS,
    SPACING_MS as SPACING_MS,
    replacement_digest as replacement_digest,
)
from consilium.ledger import codec
from consilium.ledger.crypto import verify
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext


class ReplaceKey(codec.Wire, frozen=True):
    """`governance.replace_key`: the institution that runs the validator `old` replaces its key.

    Both keys sign `replacement_digest`. `new` must never have been a validator, and votes two heights later.
    """

    old: fields.ValidatorKey
    new: fields.ValidatorKey
    old_signature: fields.Proof
    new_signature: fields.Proof


def _replace(body: ReplaceKey, context: OperationContext) -> ValidatorChanged:
    if context.validators is None:
        raise ValueError("the operation context has no validator set")
    validator_set = governance.next_validators(context.state, context.validators)
    key_switch.require_settled(context.sender, validator_set, context)
    key_switch.require_runs(context.sender, body.old, validator_set)
    governance.require_free(body.new, validator_set, context)
    key_switch.require_replaceable(body.old, body.new, context)
    digest = replacement_digest(
        chain_id=context.chain_id, institution=context.sender, old=body.old, new=body.new
    )
    for key, signature in ((body.old, body.old_signature), (body.new, body.new_signature)):
        if not verify(key, digest, signature):
            raise Refused("governance.bad_signature", key.hex())
    return key_switch.switch(context.sender, body.old, body.new, validator_set, context)


CONTRACT: Final[Contract] = replace(
    withdrawal.CONTRACT,
    operations=(
        *withdrawal.CONTRACT.operations,
        OperationSpec(
            "governance.replace_key", ReplaceKey, _replace, ValidatorChanged, quota=Quota.NEVER_REFUSED
        ),
    ),
    slots=(*withdrawal.CONTRACT.slots, REPLACED, LAST_REPLACEMENT),
)
"""The governance contract with proposal withdrawal and validator key replacement."""
