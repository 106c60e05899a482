"""The `consilium trials` command group. Each role's module is imported only when one of its commands runs."""

from __future__ import annotations

from typing import Final

from consilium.appkit import lazy_group

MODULES: Final = {
    "sponsor": (
        *("begin", "admit", "dismiss", "submit", "approve", "revoke", "enforce", "register"),
        *("plan", "lock", "report", "alert", "notify"),
    ),
    "site": (
        *("consent", "enrol", "randomise", "discharge", "enter", "correct", "grown", "hand-over", "record"),
        *("people", "import", "export"),
    ),
    "randomisation": (*("commit", "draw", "assign", "interim", "reveal", "arm", "stock", "open", "unblind"),),
    "recruitment": ("call", "count", "counts", "invite", "invitations", "answer", "volunteers"),
    "queries": (
        "show",
        "data",
        "results",
        "safety",
        "check",
        "lots",
        "mine",
        "renew",
        "leave",
        "leave-with-old-code",
        "veto",
        "replace-code",
        "lookups",
        "unlink",
    ),
}
"""The commands of each module."""

app = lazy_group("consilium.applications.trials.cli", MODULES)
