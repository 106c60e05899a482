"""Run `consilium node start` with system calls that fail, either from the start or after SIGUSR1.

The first argument names the fault to inject at start-up: a key of FAULTS, or `none`. On SIGUSR1, the process reads the
name of a fault from the file `fault` in the node's folder.
"""

from __future__ import annotations

import ctypes
import errno
import os
import resource
import signal
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

ROOT = Path(__file__).resolve().parents[3]
sys.path.insert(0, str(ROOT))

from scripts.tooling.crash import system_faults  # noqa: E402

FAULT_FILE: Final = "fault"
FEW_FILES: Final = 24
CLOCK_AHEAD_NS: Final = 8 * 3_600 * 10**9
_PR_CAPBSET_DROP: Final = 24
_OVERRIDES: Final = (1, 2)  # CAP_DAC_OVERRIDE, CAP_DAC_READ_SEARCH


def _few_files() -> None:
    """Limit open files to the number that are open now, or to FEW_FILES if that is larger."""
    open_count = len(os.listdir("/proc/self/fd")) - 1
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(open_count, FEW_FILES), max(open_count, FEW_FILES)))


def _jump_ahead() -> None:
    """Make this process's clock run eight hours ahead."""
    true_ns = time.time_ns
    time.time_ns = lambda: true_ns() + CLOCK_AHEAD_NS


FAULTS: Final[dict[str, Callable[[], None]]] = {
    "none": lambda: None,
    "full": system_faults.fill_disk,
    "quota": lambda: system_faults.fail_writes(errno.EDQUOT),
    "too large": lambda: system_faults.fail_writes(errno.EFBIG),
    "read-only": lambda: system_faults.fail_writes(errno.EROFS),
    "no rights": lambda: system_faults.fail_writes(errno.EACCES),
    "i/o error": system_faults.fail_syncs,
    "open files": _few_files,
    "wrong clock": _jump_ahead,
}
"""The function that injects each fault. A fault lasts until the process exits."""


def _drop_overrides() -> None:
    """Drop root's right to ignore file permissions, so that the next executed program must obey them."""
    libc = ctypes.CDLL(None, use_errno=True)
    for capability in _OVERRIDES:
        libc.prctl(_PR_CAPBSET_DROP, capability, 0, 0, 0)


def main() -> None:
    """Set up the requested fault, and run the node."""
    fault, folder = sys.argv[1], Path(sys.argv[2])
    if fault == "other owner":
        _drop_overrides()
        os.execv(sys.executable, [sys.executable, "-P", __file__, "none", *sys.argv[2:]])
    signal.signal(signal.SIGUSR1, lambda *_: FAULTS[(folder / FAULT_FILE).read_text("utf-8")]())
    from consilium.cli import main as product

    sys.argv = ["consilium", "node", "start", *sys.argv[2:]]
    FAULTS[fault]()
    product.run()


if __name__ == "__main__":
    main()
