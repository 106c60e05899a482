"""Fixtures and sample data that `test_recovery.py` shares with other test modules."""

from consilium.consensus.generations import RecoveryPlan
from consilium.consensus.recovery import Recovery, approve, confirm
from consilium.ledger.validators import Validator, ValidatorSet
from tests.unit.consensus.parts import CHAIN, CONTEXT, KEYS
from tests.unit.consensus.replica_rules_fixtures import H

MEMBERS = ValidatorSet([Validator(key.public, bytes([index]) * 16) for index, key in enumerate(KEYS)])


def plan_of(generation=7, height=H - 1, base_generation=0):
    return RecoveryPlan(CHAIN, generation, height, CONTEXT.parent.hash, 1, base_generation, MEMBERS.hash)


PLAN = plan_of()


def certificate(witnesses=0, signers=3, confirming=()):
    approvals = [approve(key, PLAN, witness=index < witnesses) for index, key in enumerate(KEYS[:signers])]
    confirmations = [confirm(KEYS[index], bytes([index]) * 16, PLAN) for index in confirming]
    return Recovery(PLAN, list(MEMBERS.validators), approvals, confirmations)
