"""The execution cost of operations in units of `ledger.weight`: the default weight and the handlers' extra charges.

The figures were measured over all of a node's work: reading, deciding, writing (about 15 per entry, including state
tree and store), verifying a signature (45), validating a point (32), adding points (80) and multiplying one (110).
`fixed` and `each` (per 16 bytes of body) bound the cost that depends on the body. Handlers charge for
state-dependent work before each unit of it. These numbers determine what fits in a block, so they are part of the
protocol.
"""

from __future__ import annotations

from typing import Final

from consilium.ledger.weight import Weight

ORDINARY: Final = Weight(fixed=200, each=10)
"""The default weight, which covers two signature checks and a dozen entries read and written, some of them large."""
UNKNOWN: Final = Weight(fixed=10, each=0)
"""The weight of an unknown operation, which is rejected without reading its body."""

CONSENT: Final = 12
"""The cost of evaluating one consent for one compartment."""
FACT: Final = 10
"""The execution cost of reading one input of an access decision, such as a consent or a treatment relationship."""
FURTHER_CLASS: Final = 100
"""The cost of recording a record's replica holders in one additional compartment."""
ERASED_EPOCH: Final = 40
"""The cost of listing an epoch's replica holders, of which there may be KEEPERS_MAX."""
DOCUMENT_PIECE: Final = 50
"""The cost of reading and hashing, or deleting, one piece of a published document."""
REASON: Final = 150
"""The execution cost of determining and storing why an author may write a bundle of records to a chart."""
ERASED_RECORD: Final = 60
"""The cost of erasing one record, including the check against every hold."""
