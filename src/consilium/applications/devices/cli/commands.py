"""The `consilium devices` command group for remote patient monitoring.

Each module is imported only when one of its commands runs.
"""

from __future__ import annotations

from typing import Final

from consilium.appkit import lazy_group

MODULES: Final = {
    "patients": ("list", "readings", "plot", "plot-file", "bind", "release", "confirm", "zone", "stop"),
    "hub": ("gateway", "anchor", "enrol", "revoke", "gateways", "prove", "verify"),
    "alerts": ("plan", "plans", "watch", "looks", "flag", "answer", "close"),
}
"""The commands of each module."""

app = lazy_group("consilium.applications.devices.cli", MODULES)
