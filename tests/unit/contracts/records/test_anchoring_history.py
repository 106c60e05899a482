"""Memoisation and the native overlay must not change the outcome of any block of anchors."""

from __future__ import annotations

import hashlib

import pytest

from consilium.contracts.registry import SHARED
from consilium.ledger import codec, execution
from consilium.ledger.state import Overlay
from tests.support.compiled_path import in_python, needs_compiled
from tests.unit.contracts.records.anchoring_history import history

RELEASED = {
    1: "c84d340ef9b211416ff4761e167614e78bc796c21c2dbb24d0cb45e1994a480e",
    2: "c84d340ef9b211416ff4761e167614e78bc796c21c2dbb24d0cb45e1994a480e",
    3: "06e9fd2cd9d342fa05e90d84323418c5748a0eeecaf8882ded5d8210a84fd965",
    4: "06e9fd2cd9d342fa05e90d84323418c5748a0eeecaf8882ded5d8210a84fd965",
}
"""The digests that the handlers of release ef180154 produce, by version of the shared rules."""


class Unmemoised(Overlay):
    """An overlay that computes every answer again."""

    def recall(self, query, *arguments):
        return query(self, *arguments)


def outcomes(version):
    world, blocks = history(version)
    return [world.block(transactions) for transactions in blocks]


def digest(found):
    return hashlib.sha256(codec.encode([(one.leaves, one.changes, one.events) for one in found])).hexdigest()


@pytest.mark.parametrize("version", RELEASED)
def test_released_protocol_versions_reproduce_their_receipts_state_and_events(version):
    assert digest(outcomes(version)) == RELEASED[version]


@needs_compiled
def test_anchoring_gives_the_same_outcome_in_pure_python_and_without_memoisation(monkeypatch):
    found = outcomes(max(SHARED))
    with in_python():
        assert digest(outcomes(max(SHARED))) == digest(found)
    monkeypatch.setattr(execution, "block_overlay", Unmemoised)
    assert digest(outcomes(max(SHARED))) == digest(found)
    assert {refusal.code for one in found for _, refusal in one.refusals} >= {
        "erasure.erased",
        "records.bundle_mismatch",
        "records.epoch_ended",
        "records.id_taken",
        "records.position_taken",
        "writing.stopped",
    }
    events = [event for one in found for event in one.events]
    assert {"records.completed", "writing.recorded", "writing.unfounded"} <= {event.kind for event in events}
    for event in events:
        assert codec.fits(codec.encode(event), execution.Event)
