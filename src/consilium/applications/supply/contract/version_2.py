"""Version 2 of the supply contract, which changes only `supply.make`.

An expired lot can be commissioned, so that its packs are identified, refused at sale and recalled. A lot that is
tracked only by quantity costs the same weight whatever its size, because the ledger stores only its sums.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from consilium.applications.supply import contract
from consilium.ledger.api import OperationContext


def _make(body: contract.Make, context: OperationContext) -> None:
    contract.commission(body, context, 0, 0 if body.told == "never" else body.count)


CONTRACT: Final = replace(
    contract.CONTRACT,
    version=2,
    operations=tuple(
        replace(operation, handler=_make) if operation.name == "supply.make" else operation
        for operation in contract.CONTRACT.operations
    ),
)
