"""Drawn examples are those of the test alone, whatever else was loaded before it: see `conftest.py`."""

from __future__ import annotations

import sys
from types import ModuleType

import pytest
from hypothesis import given, settings, strategies as st


def test_loading_a_module_does_not_change_hypothesis_examples(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    drawn: list[int] = []

    @settings(max_examples=200)
    @given(st.integers(0, 2**64))
    def draw(number: int) -> None:
        drawn.append(number)

    draw()
    before = drawn.copy()
    loaded = ModuleType("loaded_meanwhile")
    file = tmp_path_factory.mktemp("elsewhere") / "loaded_meanwhile.py"
    file.write_text(f"LIMITS = {[10**9 + number for number in range(100)]}\n")
    loaded.__file__ = str(file)
    monkeypatch.setitem(sys.modules, loaded.__name__, loaded)
    drawn.clear()
    draw()
    assert drawn == before
