"""The manual's table of the linkage between prescriptions and chart entries is the script's output."""

import pytest

from scripts.measure_classes import PROJECT
from scripts.tooling import measure_linkage

pytestmark = pytest.mark.integration


@pytest.mark.extended
def test_the_manual_has_the_current_measurements():
    assert measure_linkage.table() in (PROJECT / "docs/concepts/filing.md").read_text("utf-8")
