"""The messages application has no operations, state or events, so the chain cannot show who writes to whom.

The contract exists so that a network can activate the application by vote.
"""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Contract

CONTRACT: Final = Contract(name="messages", operations=())
