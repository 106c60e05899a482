"""What keeps a process's secrets out of core dumps and away from debuggers of the same user, and words out of files.

Two settings, since neither is enough: the size limit of core files does not stop a handler that the kernel pipes dumps
to, and that a process is not dumpable is known to Linux only. A process that is not dumpable cannot be traced by its
own user either, nor its memory be read through /proc. Python cannot wipe or lock the memory that held a secret: what is
swapped out is for encrypted swap to protect, which docs/concepts/privacy.md asks of operators.

Sources: getrlimit(2), RLIMIT_CORE; prctl(2), PR_SET_DUMPABLE; core(5).
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import resource
import sys
from typing import Final

from consilium.ledger.errors import Refused

INSTITUTION_VARIABLE: Final = "CONSILIUM_WALLET_PASSPHRASE"
"""Has the passphrase of the wallet of a node's institution."""
NEW_VARIABLE: Final = "CONSILIUM_NEW_PASSPHRASE"
"""Has the one that a wallet is to get."""
SECRETS: Final = ("CONSILIUM_PASSPHRASE", INSTITUTION_VARIABLE, NEW_VARIABLE)
"""What the environment of a command may hold and its processes must not inherit: theirs are in files."""

STANDARD_ERROR: Final = 2

_PR_GET_DUMPABLE: Final = 3
_PR_SET_DUMPABLE: Final = 4


def keep_secrets_in() -> None:
    """Make this process leave no core dump and let nobody of its own user trace it; check that it took effect.

    Raises Refused `cli.core_dumps` where it did not.
    """
    try:
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    except (OSError, ValueError) as error:
        raise Refused("cli.core_dumps", str(error)) from None
    if sys.platform == "linux":
        ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_DUMPABLE, 0, 0, 0, 0)
    if not secrets_are_kept_in():
        raise Refused("cli.core_dumps")


def occupy_standard_streams() -> None:
    """Give standard input, output and error something to be where whoever started this process closed them: the next
    file that is opened would take their place, and get every word that is meant for people."""
    with contextlib.suppress(OSError):
        while (descriptor := os.open(os.devnull, os.O_RDWR)) <= STANDARD_ERROR:
            os.set_inheritable(descriptor, True)
        os.close(descriptor)
    for name in (
        "stdin",
        "stdout",
        "stderr",
    ):  # Python has None for what was closed, and fails where it is used
        if getattr(sys, name) is None:
            setattr(sys, name, open(os.devnull, "r" if name == "stdin" else "w", encoding="utf-8"))  # noqa: SIM115


def secrets_are_kept_in() -> bool:
    """Whether the kernel says that this process leaves no core dump."""
    if resource.getrlimit(resource.RLIMIT_CORE) != (0, 0):
        return False
    if sys.platform != "linux":
        return True
    return int(ctypes.CDLL(None).prctl(_PR_GET_DUMPABLE, 0, 0, 0, 0)) == 0
