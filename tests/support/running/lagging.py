"""Makes some nodes of every test cluster commit each block late, as they do by chance on a busy machine.

A test that does something at one node and looks for it at another, without waiting, then fails every time and not once
in a hundred. A pytest plugin, and the program of those nodes:

    scripts/test tests/cluster/test_guests.py -p tests.support.running.lagging --lagging 1,2,3
"""

from __future__ import annotations

import sys
import time
from pathlib import Path

from consilium.node.consensus.executor import Executor
from consilium.testkit.cluster import processes

LAG_S = 0.25
"""Longer than a command takes to ask its first question, and shorter than nodes wait for a proposal."""


def pytest_addoption(parser):
    told = "the nodes of each cluster that commit late, by their numbers"
    parser.addoption("--lagging", type=numbers, default="1,2,3", metavar="I,J", help=told)


def numbers(text):
    return [int(number) for number in text.split(",")]


def pytest_sessionstart(session):
    """After `tests.support.running.preloaded` has said how nodes are started."""
    names = {f"node-{index}" for index in session.config.getoption("lagging")}
    spawn, words = processes.spawn, len(processes.PROGRAM)

    def spawn_late(command, **how):
        if tuple(command[:words]) == processes.PROGRAM and Path(command[words]).name in names:
            command = [sys.executable, __file__, *command[len(processes.CONSILIUM) :]]
        return spawn(command, **how)

    processes.spawn = spawn_late


def _run_late():
    from consilium.cli import main

    commit_all = Executor.commit_all

    def late(self, decisions):
        time.sleep(LAG_S)
        return commit_all(self, decisions)

    Executor.commit_all = late
    sys.path.remove(str(Path(__file__).parent))  # the tests' modules must not stand in for Python's
    main.run()


if __name__ == "__main__":
    _run_late()
