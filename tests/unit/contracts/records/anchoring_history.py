"""A generated history of anchors, mixed with the operations that change their outcome within a block."""

from __future__ import annotations

import random

from consilium.contracts.kernel.classes import GENERAL, HIV
from consilium.contracts.records import records
from consilium.contracts.registry import SHARED, Registry
from consilium.contracts.writing import writing
from consilium.ledger import codec
from consilium.ledger.transaction import Operation
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DAN, DORA, NORTH, PAUL, PETRA, SOUTH, WEST, ContractHarness
from tests.unit.contracts.golden_erasure_cases import erasing
from tests.unit.contracts.golden_writing_cases import ordering

NAMES = {spec.body: name for name, spec in Registry(SHARED[4]).operations.items()}
ANCHORS_PER_BLOCK = 40


def history(version):
    """Return a ledger under a version of the shared rules, and the transactions of each of its next blocks."""
    world, draw = ContractHarness(registry=Registry(SHARED[version])).populate(), random.Random(46)
    general = w.compartment_of(PETRA)
    rekeying = records.BeginEpoch(general, [w.some_point("second key")], [NORTH.id])
    interruptions = [
        None,
        (PETRA, ordering()),
        (PETRA, rekeying),
        (NORTH, writing.Stop(NORTH.id)),
        (PETRA, erasing(compartment=general, epoch=1)),
        (PETRA, erasing("all")),
    ]
    blocks = []
    for number, interruption in enumerate(interruptions):
        steps = [_anchors(draw, epochs=1 + (number >= 2)) for _ in range(ANCHORS_PER_BLOCK)]
        if interruption is not None:
            steps.insert(ANCHORS_PER_BLOCK // 2, interruption)
        blocks.append([_signed(world, *step) for step in steps])
    return world, blocks


def _anchors(draw, epochs):
    """Return a sender and one to three anchors. Ids and positions sometimes repeat, so some transactions fail."""
    sender = draw.choice([NORTH, NORTH, SOUTH, SOUTH, DORA, DAN, WEST])
    patient, count = draw.choice([PETRA, PETRA, PAUL]), draw.choice([1, 1, 1, 2, 3])
    bundle = f"{draw.randrange(20 if draw.random() < 0.3 else 10**9)}"
    positions = [draw.randrange(count + 1)] if draw.random() < 0.3 else range(count)
    classes = draw.choice([(GENERAL,), (GENERAL,), (GENERAL,), (GENERAL, HIV)])
    fields = {"bundle": bundle, "count": count, "classes": classes}
    fields["epoch"] = draw.randrange(epochs) if patient is PETRA else 0
    return sender, *(
        w.anchoring(f"{draw.randrange(2_000)}", patient, position=at, **fields) for at in positions
    )


def _signed(world, sender, *bodies):
    """Sign a transaction, even if the ledger's version does not have its operations."""
    operations = [Operation(NAMES[type(body)], codec.encode(body)) for body in bodies]
    return w.sign_operations(world, sender, operations, world.time_ms)
