"""Fixtures and sample data that `test_carrying_js.py` shares with other test modules."""

from __future__ import annotations

from consilium.testkit.memory.chain import some

SEED = some("at home", 32)
