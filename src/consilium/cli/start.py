"""The console script. During imports, Ctrl-C exits immediately without a traceback, because there is nothing to clean
up.
"""

from __future__ import annotations

import gc
import signal

from consilium.appkit.cli import start_time


def run() -> None:
    """Run `consilium` with the process's arguments."""
    start_time.begin()
    has_default_handler = (
        signal.getsignal(signal.SIGINT) is signal.default_int_handler
    )  # a background process may ignore SIGINT
    if has_default_handler:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    gc.disable()  # Imports create long-lived objects and no garbage.
    from consilium.cli import main

    gc.freeze()
    gc.enable()
    if has_default_handler:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    main.run()
