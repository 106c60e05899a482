"""The custodian without a node stands in `node.custody.receipt_custodian`. Programs know it by this name, which
stays."""

from __future__ import annotations

from consilium.node.custody.receipt_custodian import (
    KEYS_MAX as KEYS_MAX,
    NODE_TIMEOUT_S as NODE_TIMEOUT_S,
    RELEASE_TIMEOUT_S as RELEASE_TIMEOUT_S,
    TIPS_MIN as TIPS_MIN,
    ReceiptCustodian as ReceiptCustodian,
    SessionSpeaker as SessionSpeaker,
    StateSource as StateSource,
    Trusted as Trusted,
)
