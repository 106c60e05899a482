"""`consilium datasets`: the commands of each subject are a module, which is imported once one of them is run."""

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
}
"""The commands of each module."""

app = lazy_group("consilium.applications.datasets.cli", MODULES)
