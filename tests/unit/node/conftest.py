"""A network in memory for the tests of the node floor."""

from __future__ import annotations

import pytest

from consilium.testkit.memory.chain import ChainHarness


@pytest.fixture
def solo() -> ChainHarness:
    """One institution: its validator decides alone."""
    return ChainHarness(1)


@pytest.fixture
def four() -> ChainHarness:
    """Four institutions, one of which may lie."""
    return ChainHarness(4)
