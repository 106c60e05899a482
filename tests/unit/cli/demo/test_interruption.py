"""Ctrl-C ends what waits, is noted while nothing can be cut, and comes out as KeyboardInterrupt."""

from __future__ import annotations

import asyncio
import signal

import pytest

from consilium.cli.demo.interruption import Interruption


def test_ctrl_c_cancels_the_task_and_lets_it_clean_up() -> None:
    ended = []

    async def work() -> None:
        try:
            signal.raise_signal(signal.SIGINT)
            await asyncio.Event().wait()
        finally:
            signal.raise_signal(signal.SIGINT)  # an impatient second press
            ended.append("in order")

    with pytest.raises(KeyboardInterrupt), Interruption() as interruption:
        interruption.run(work())
    assert ended == ["in order"]
    assert signal.getsignal(signal.SIGINT) is signal.default_int_handler


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_hangup_and_termination_signals_act_like_ctrl_c(number: signal.Signals) -> None:
    inherited = signal.signal(number, signal.SIG_DFL)  # under nohup, a hangup is to be ignored
    interruption = Interruption()
    with pytest.raises(KeyboardInterrupt), interruption:
        signal.raise_signal(number)
    signal.signal(number, inherited)
    with pytest.raises(KeyboardInterrupt):
        interruption.check()


def test_run_returns_the_result_if_no_signal_arrives() -> None:
    async def work() -> int:
        return 7

    with Interruption() as interruption:
        assert interruption.run(work()) == 7
