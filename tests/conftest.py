"""What the tests share: where real input lies."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from consilium.ledger import compiled
from consilium.runtime.net.ports import LOOPBACK, reserve_port

PROJECT = Path(__file__).resolve().parent.parent

# A run that a shell started in the background inherits that Ctrl-C is ignored, and would hand it on to what it starts.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.fixture(scope="session")
def test_data() -> Path:
    """The folder of third-party input: `CONSILIUM_TEST_DATA`, else `../shared/data` beside the project.

    The data is read, never copied into the project; a test that needs it has a sibling on input of its own making.
    """
    folder = Path(os.environ.get("CONSILIUM_TEST_DATA") or PROJECT.parent / "shared" / "data")
    if not folder.is_dir():
        pytest.skip(f"no test data at {folder}: set CONSILIUM_TEST_DATA to the folder that holds it")
    return folder


@pytest.fixture(scope="session")
def compiled_extension() -> None:
    """Skip the test if the Rust extension is not built."""
    if compiled.loops is None:
        pytest.skip("the compiled path is not installed: scripts/compiled builds it")


@pytest.fixture
def reserved_port() -> Iterator[Callable[[], int]]:
    """Provide a function that returns a loopback port, which no other test gets until this one ends.

    A server can listen on the port, also after a restart. Until then, the port refuses connections.
    """
    with ExitStack() as stack:
        yield lambda: stack.enter_context(reserve_port(LOOPBACK, 0))
