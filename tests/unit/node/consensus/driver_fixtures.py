"""Fixtures and sample data that `test_driver.py` shares with other test modules."""

from __future__ import annotations

from consilium.consensus.io import MessageReceived
from consilium.consensus.messages import sign_prepare, verify_message
from consilium.testkit.memory.chain import ChainHarness


def vote(four: ChainHarness, height: int = 1, sender: int = 1) -> MessageReceived:
    message = sign_prepare(four.keys[sender], four.chain_id, height, 0, bytes(32))
    return MessageReceived(verify_message(message, four.chain_id, four.validators))
