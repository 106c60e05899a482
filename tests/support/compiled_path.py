"""Running a test with the compiled path, and without it."""

from __future__ import annotations

from contextlib import contextmanager

import pytest

from consilium.ledger import compiled

needs_compiled = pytest.mark.usefixtures("compiled_extension")
"""Marks a test that compares the extension with Python. The default tier runs without the extension."""


@contextmanager
def in_python():
    """Run the block as if the extension were not installed."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(compiled, "loops", None)
        patch.setattr(compiled, "verifier", None)
        yield
