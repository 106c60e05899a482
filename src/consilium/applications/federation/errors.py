"""The errors of federation's clients and of its node job."""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

BAD_DESCRIPTION: Final = Refusal(
    "federation.bad_description",
    "The description of a network is invalid.",
    "Create it with `consilium federation describe`. The country has two capital letters, and an address outside this "
    "machine uses https.",
)
EXPIRING: Final = Refusal(
    "federation.expiring",
    "Trust in another network lapses within 30 days, because no newer header has arrived from it.",
    "Check that this node reaches the addresses in `consilium federation list`. If they have changed, get a new "
    "description, and vote for it with `consilium federation recognise`.",
)
UNREACHABLE: Final = Refusal(
    "federation.unreachable",
    "No address of a recognised network answers.",
    "Check the firewall, and the addresses in `consilium federation list`.",
)

REFUSALS: Final = declared(BAD_DESCRIPTION, EXPIRING, UNREACHABLE)
