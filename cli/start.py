"""The console script. Ctrl-C while the commands are imported ends it at once: there is nothing to tidy up yet, and
nobody wants to read which import it was."""

from __future__ import annotations

import signal

from consilium.appkit.cli import start_time


def run() -> None:
    """`consilium`, from its arguments."""
    start_time.begin()
    raises = (
        signal.getsignal(signal.SIGINT) is signal.default_int_handler
    )  # in the background it may be ignored
    if raises:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    from consilium.cli import main

    if raises:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    main.run()
