"""Version 2 of the claims contract, which adopts the nullifiers of `model.service_marks`.

The operations and the state are the same as in version 1, because nullifiers are opaque to the ledger. The vote that
activates this version sets the block time from which providers use the new nullifiers and payers require them.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from consilium.applications.claims import contract

CONTRACT: Final = replace(contract.CONTRACT, version=2)
