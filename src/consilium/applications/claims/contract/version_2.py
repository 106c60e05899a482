"""Version 2 of the claims contract, which adopts the nullifiers of `model.service_marks`.

The operations and the state are those of version 1, because the ledger cannot see what a nullifier stands for. The
vote fixes the block time from which providers use the new nullifiers and payers require them.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from consilium.applications.claims import contract

CONTRACT: Final = replace(contract.CONTRACT, version=2)
