"""Keep a process's secrets out of core dumps and away from debuggers, and its output out of unrelated files.

Two settings are needed: the core file size limit does not stop a handler that the kernel pipes dumps to, and the
non-dumpable flag exists only on Linux. That flag also stops the same user from tracing the process or reading its
memory through /proc. Python cannot wipe or lock memory that held a secret, so operators must encrypt swap
(docs/concepts/privacy.md).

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
"""The environment variable with the passphrase of an institution's wallet."""
NEW_VARIABLE: Final = "CONSILIUM_NEW_PASSPHRASE"
"""The environment variable with a wallet's new passphrase."""
PIN_VARIABLE: Final = "CONSILIUM_PKCS11_PIN"
"""The environment variable with the user PIN of a PKCS#11 token."""
SECRETS: Final = ("CONSILIUM_PASSPHRASE", INSTITUTION_VARIABLE, NEW_VARIABLE, PIN_VARIABLE)
"""The secret variables that child processes must not inherit. They read their secrets from files."""

STANDARD_ERROR: Final = 2

_PR_GET_DUMPABLE: Final = 3
_PR_SET_DUMPABLE: Final = 4


def disable_core_dumps() -> None:
    """Disable core dumps and tracing by the same user for this process, and verify the result.

    Raises:
        Refused: `cli.core_dumps` if that fails.
    """
    try:
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    except (OSError, ValueError) as error:
        raise Refused("cli.core_dumps", str(error)) from None
    if sys.platform == "linux":
        ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_DUMPABLE, 0, 0, 0, 0)
    if not are_core_dumps_disabled():
        raise Refused("cli.core_dumps")


def occupy_standard_streams() -> None:
    """Open /dev/null on any closed standard stream, so that a file opened later cannot take its descriptor and receive
    output.
    """
    with contextlib.suppress(OSError):
        while (descriptor := os.open(os.devnull, os.O_RDWR)) <= STANDARD_ERROR:
            os.set_inheritable(descriptor, True)
        os.close(descriptor)
    for name in (
        "stdin",
        "stdout",
        "stderr",
    ):  # Python sets a closed stream to None, which fails on use
        if getattr(sys, name) is None:
            setattr(sys, name, open(os.devnull, "r" if name == "stdin" else "w", encoding="utf-8"))  # noqa: SIM115


def are_core_dumps_disabled() -> bool:
    """Return whether the kernel confirms that this process cannot dump core."""
    if resource.getrlimit(resource.RLIMIT_CORE) != (0, 0):
        return False
    if sys.platform != "linux":
        return True
    return int(ctypes.CDLL(None).prctl(_PR_GET_DUMPABLE, 0, 0, 0, 0)) == 0
