"""Network settings for the tests of account recovery.

They are outside the application, because renaming a copy of it must not rename the shared setting.
"""

from __future__ import annotations

import msgspec

from consilium.contracts.kernel.settings import DEFAULTS, Settings


def with_veto_period(period_ms: int) -> Settings:
    """Return the default settings with a different veto period for account recovery."""
    return msgspec.structs.replace(DEFAULTS, recovery_wait_ms=period_ms)
