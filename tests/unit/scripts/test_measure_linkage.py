"""The manual's table of the linkage between prescriptions and chart entries is the script's output."""

import pytest

from scripts import measure_linkage
from scripts.measure_classes import PROJECT

pytestmark = pytest.mark.integration


def test_the_manual_has_the_current_measurements():
    assert measure_linkage.table() in (PROJECT / "docs/concepts/filing.md").read_text("utf-8")
