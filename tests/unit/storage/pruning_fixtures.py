"""Fixtures and sample data that `test_pruning.py` shares with other test modules."""

from __future__ import annotations

from consilium.ledger.transaction import VALIDITY_MAX_MS

STEP_MS = VALIDITY_MAX_MS // 4
"""Five heights are within the window of repetition."""
