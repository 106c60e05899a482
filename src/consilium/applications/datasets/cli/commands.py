"""The `consilium datasets` command group. Each module is imported only when one of its commands runs."""

from __future__ import annotations

from typing import Final

from consilium.appkit import lazy_group

MODULES: Final = {
    "offers": ("offers", "show", "ask", "place", "offer"),
    "researchers": ("visas", "check"),
    "orders": (
        "orders",
        "order",
        "renew",
        "decide",
        "deliver",
        "accept",
        "dispute",
        "earn",
        "take-back",
        "rate",
    ),
    "payouts": ("pay", "earnings"),
}
"""The commands of each module."""

app = lazy_group("consilium.applications.datasets.cli", MODULES)
