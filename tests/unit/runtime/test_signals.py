"""A process that was asked to end is over in time, whatever is stuck in it. Tried in processes of their own."""

from __future__ import annotations

import signal
import subprocess
import sys
import time

import pytest

pytestmark = pytest.mark.integration

TIMEOUT_S = 30.0
WITHIN_S = 1.0

STUCK = """
import os, signal, sys, threading, time
from consilium.runtime.signals import Deadline, handle_signals

deadline, hung = Deadline({within}), threading.Event()
with handle_signals({{signal.SIGTERM: deadline.begin, signal.SIGHUP: lambda: os.write(1, b"again\\n")}}):
    threading.Thread(target=hung.wait).start()  # Python's end waits for it
    os.write(1, b"ready\\n")
    {stuck}
"""
IN_THE_LOOP = "while True: time.sleep(1)"
IN_A_THREAD = "signal.pause(); signal.pause()"
"""Once for each signal that it is sent."""


@pytest.mark.parametrize("stuck", [IN_THE_LOOP, IN_A_THREAD])
def test_sigterm_ends_a_stuck_process_after_the_grace_period(stuck: str) -> None:
    program = [sys.executable, "-c", STUCK.format(within=WITHIN_S, stuck=stuck)]
    with subprocess.Popen(program, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        assert process.stdout is not None
        try:
            assert process.stdout.readline() == b"ready\n"
            process.send_signal(signal.SIGHUP)
            assert process.stdout.readline() == b"again\n"
            began_s = time.monotonic()
            process.send_signal(signal.SIGTERM)
            assert process.wait(TIMEOUT_S) == 0
            assert time.monotonic() - began_s >= WITHIN_S / 2
        finally:
            process.kill()
