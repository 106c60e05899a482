"""The `consilium claims` command group. Each role's module is imported only when one of its commands runs."""

from __future__ import annotations

from typing import Final

from consilium.appkit import lazy_group

MODULES: Final = {
    "provider": ("card", "eligible", "submit", "confirm", "void", "appeal"),
    "payer": ("plan", "cover", "answer", "pay"),
    "cards": ("replace-card",),
    "queries": ("list", "show", "remittance", "clear"),
    "patient": ("mine", "share", "slip"),
    "payer_transfer": ("ask-move", "hand-over", "take-over", "authorised", "keep", "check-copy"),
    "figures": ("figures", "check-figures"),
}
"""The names of the `consilium claims` commands, keyed by the module that implements them."""

app = lazy_group("consilium.applications.claims.cli", MODULES)
