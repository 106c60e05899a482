"""Run a command in a network namespace. Unlike `ip netns exec`, this works in a process that a fork server has made.

python in_namespace.py NAMESPACE node start FOLDER
"""

import ctypes
import os
import sys
from pathlib import Path

from consilium.cli import main

CLONE_NEWNET = 0x40000000

if __name__ == "__main__":
    with Path("/run/netns", sys.argv.pop(1)).open("rb") as namespace:
        if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    main.run()
