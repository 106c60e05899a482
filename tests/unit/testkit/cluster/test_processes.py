"""A process is known again, and never another one ended in its place."""

from __future__ import annotations

import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from consilium.testkit.cluster import processes
from consilium.testkit.cluster.processes import ProcessMark

SLEEPER = [sys.executable, "-S", "-c", "import time; print('up', flush=True); time.sleep(60)"]
STUBBORN = [
    *SLEEPER[:3],
    "import signal, time; signal.signal(signal.SIGTERM, signal.SIG_IGN); print('up', flush=True); time.sleep(60)",
]


@pytest.fixture
def sleeper() -> Iterator[subprocess.Popen[bytes]]:
    yield from _running(SLEEPER)


@pytest.fixture
def stubborn() -> Iterator[subprocess.Popen[bytes]]:
    yield from _running(STUBBORN)


def _running(command: list[str]) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"up\n"
        yield process
        process.kill()


@pytest.mark.integration
def test_a_running_process_is_found_from_its_pid_file(
    tmp_path: Path, sleeper: subprocess.Popen[bytes]
) -> None:
    mark = processes.mark_of(sleeper.pid)
    (tmp_path / processes.PID_FILE).write_bytes(msgspec.json.encode(mark))
    assert processes.running(tmp_path) == mark
    processes.forget(tmp_path)
    assert processes.running(tmp_path) is None


@pytest.mark.integration
def test_a_reused_pid_is_never_signalled(
    sleeper: subprocess.Popen[bytes],
) -> None:
    recycled = ProcessMark(sleeper.pid, "another boot, another time")
    assert not recycled.alive
    assert not recycled.send(signal.SIGKILL)
    assert recycled.end(0.0)
    assert sleeper.poll() is None


@pytest.mark.integration
def test_an_exited_process_is_not_alive_even_before_it_is_reaped(
    sleeper: subprocess.Popen[bytes],
) -> None:
    mark = processes.mark_of(sleeper.pid)
    assert mark.alive
    assert mark.end(20.0)
    assert not mark.alive
    assert not mark.send(signal.SIGTERM)
    assert sleeper.wait() == -signal.SIGTERM


@pytest.mark.integration
def test_a_process_that_ignores_sigterm_is_killed(stubborn: subprocess.Popen[bytes]) -> None:
    mark = processes.mark_of(stubborn.pid)
    assert not mark.wait(0.0)
    assert not mark.end(0.2)
    assert stubborn.wait() == -signal.SIGKILL


@pytest.mark.parametrize("content", [b"", b"{}", b"[]", b"123", b'{"pid":"x"}', b"\xff", bytes(5_000)])
def test_a_malformed_pid_file_means_that_no_process_is_running(tmp_path: Path, content: bytes) -> None:
    (tmp_path / processes.PID_FILE).write_bytes(content)
    assert processes.running(tmp_path) is None


def test_nodes_do_not_inherit_secrets_or_single_node_settings() -> None:
    given = {
        "PATH": "/bin",
        "CONSILIUM_LOG_LEVEL": "debug",
        "CONSILIUM_P2P_PORT": "1",
        "CONSILIUM_RPC_PORT": "1",
        "CONSILIUM_NODE_NAME": "x",
        "CONSILIUM_CUSTODIAN_WALLET_FILE": "x",
        "CONSILIUM_PASSPHRASE": "secret",
        "CONSILIUM_WALLET_PASSPHRASE": "secret",
    }
    assert processes.node_environment(given) == {"PATH": "/bin", "CONSILIUM_LOG_LEVEL": "debug"}


def test_log_tail_returns_the_last_lines(tmp_path: Path) -> None:
    assert processes.log_tail(tmp_path) == ""
    (tmp_path / processes.LOG_FILE).write_text("".join(f"line {n}\n" for n in range(10_000)))
    assert processes.log_tail(tmp_path, 2) == "line 9998\nline 9999"


def test_exit_reason_returns_the_last_error_or_the_end_of_the_log(tmp_path: Path) -> None:
    log = tmp_path / processes.LOG_FILE
    long = "{" + "x" * 500 + "}\n"
    log.write_text(f"error: of the last run\n{long * 3}error: rules.missing: referral\nwhat to do: install\n")
    assert processes.exit_reason(tmp_path, 100) == "error: rules.missing: referral\nwhat to do: install"
    log.write_text(f"{long * 3}Segmentation fault\n")
    assert processes.exit_reason(tmp_path, 20) == "}\nSegmentation fault"
