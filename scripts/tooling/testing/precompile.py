"""Precompile the tests for pytest, in parallel.

pytest rewrites a test's assertions and caches the bytecode. In a fresh checkout, every worker would otherwise do
that for all tests at the same time.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path

from _pytest.assertion import rewrite

NAMES = ("test_*.py", "conftest.py")
CHUNK = 8


def main(arguments: list[str]) -> None:
    """Compile the tests in the folders that the command line names."""
    compile_tests([Path(argument).absolute() for argument in arguments])


def compile_tests(folders: Sequence[Path]) -> None:
    """Compile the tests that have no cached bytecode. pytest reports any that fail to compile."""
    uncompiled_paths = [path for path in _tests(folders) if not _cache_path(path).exists()]
    if uncompiled_paths:
        with ProcessPoolExecutor(mp_context=get_context("spawn")) as processes:
            list(processes.map(_compile, uncompiled_paths, chunksize=CHUNK))


def _tests(folders: Sequence[Path]) -> Iterator[Path]:
    for folder in folders:
        for name in NAMES:
            yield from sorted(folder.rglob(name))


def _cache_path(path: Path) -> Path:
    return rewrite.get_cache_dir(path) / f"{path.stem}{rewrite.PYC_TAIL}"


def _compile(path: Path) -> None:
    cache_path = _cache_path(path)
    try:
        source_hash, code = rewrite._rewrite_test(path, None)
    except SyntaxError, ValueError:
        return
    cache_path.parent.mkdir(exist_ok=True)
    rewrite._write_pyc(None, code, source_hash, cache_path)


if __name__ == "__main__":
    main(sys.argv[1:])
