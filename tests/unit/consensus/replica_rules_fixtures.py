"""Fixtures and sample data that `test_replica_rules.py` shares with other test modules."""

from __future__ import annotations

from consilium.consensus.io import MessageReceived, Now
from consilium.consensus.limits import ReplicaConfig
from consilium.consensus.messages import Message, verify_message
from tests.unit.consensus.parts import CHAIN, CONTEXT, TIME_MS, VALIDATORS

H = CONTEXT.height
NOW = Now(1_000, TIME_MS + 10)
CONFIG = ReplicaConfig()


def received(message: Message) -> MessageReceived:
    return MessageReceived(verify_message(message, CHAIN, VALIDATORS))
