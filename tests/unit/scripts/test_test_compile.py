"""pytest takes what was compiled for it."""

from __future__ import annotations

from pathlib import Path

import pytest
from _pytest.assertion import rewrite

from scripts.tooling.testing import precompile

pytestmark = pytest.mark.integration


def test_pytest_uses_the_precompiled_bytecode_until_the_test_changes(tmp_path: Path) -> None:
    (tmp_path / "inner").mkdir()
    good, broken = tmp_path / "inner/test_good.py", tmp_path / "test_broken.py"
    good.write_text("def test_it():\n    assert 1 + 1 == 2\n")
    broken.write_text("def test_it(:\n")
    precompile.compile_tests([tmp_path])
    assert not precompile._cache_path(broken).exists()
    taken = rewrite._read_pyc(good, precompile._cache_path(good))
    assert taken is not None
    assert "@pytest_ar" in taken.co_names  # rewritten: a failure shows its values
    good.write_text("def test_it():\n    assert 1 + 1 == 3\n")
    assert rewrite._read_pyc(good, precompile._cache_path(good)) is None
