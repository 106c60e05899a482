"""What is wrong with the machine. Where only root could break it, the reading is exchanged, and root's tool is a file
that notes how it was called."""

from __future__ import annotations

import gc
import os
import resource
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from consilium.cli.doctor.machine import Machine, files_max, sync_ms
from consilium.node.stores.space import Space, check_disk_space
from consilium.runtime.net.ports import LOOPBACK

pytestmark = [pytest.mark.integration, pytest.mark.extended]

ON_LINUX = pytest.mark.skipif(sys.platform != "linux", reason="elsewhere processes are not seen")
WITHOUT_ED25519 = """\
openssl_conf = all
[all]
ssl_conf = ssl
[ssl]
system_default = policy
[policy]
SignatureAlgorithms = ECDSA+SHA256:RSA+SHA256
"""


@contextmanager
def another(code: str, *arguments: str) -> Iterator[subprocess.Popen[bytes]]:
    """Another program, once it has said a word."""
    command = [sys.executable, "-c", code, *arguments]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()
        yield process
        process.kill()


def test_doctor_suggests_deleting_old_chains_if_the_disk_is_full(sick: Any) -> None:
    old = sick.config.data_dir / "chain.before-snapshot-1"
    old.mkdir()
    sick.reads(space=lambda folders, chain: Space(0, "nearly full" if old.exists() else ""))
    sick.is_healed("store.full", types="rm -r")


def test_doctor_reports_a_disk_without_space_for_compaction(
    sick: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    three_gib = SimpleNamespace(f_bavail=3 * 1024, f_frsize=1024**2, f_flag=0, f_files=0)
    monkeypatch.setattr(os, "statvfs", lambda folder: three_gib)
    sick.reads(space=check_disk_space)
    assert [one.code for one in sick.findings()] == ["store.full"]


def test_doctor_suggests_remounting_a_read_only_disk(sick: Any) -> None:
    used = sick.tool("mount")
    warning = "the disk of /srv can only be read"
    sick.reads(user=0, space=lambda folders, chain: Space(0, "" if used.exists() else warning))
    sick.is_healed("store.read_only", types="mount -o remount,rw /")


def test_doctor_reports_a_slow_disk(sick: Any) -> None:
    sick.reads(sync_ms=lambda folder: 250.0)
    (finding,) = sick.findings()
    assert (finding.code, finding.command) == ("disk.slow", "")
    assert "250 ms" in finding.detail


def test_measuring_fsync_latency_leaves_no_file_behind(tmp_path: Path) -> None:
    assert sync_ms(tmp_path) > 0
    assert list(tmp_path.iterdir()) == []


def test_doctor_suggests_raising_a_low_open_file_limit(sick: Any) -> None:
    """For real: of this process, and of the shell after it."""
    sick.reads(files_max=files_max)
    gc.collect()  # Earlier tests' databases keep their files open until they are collected.
    resource.setrlimit(resource.RLIMIT_NOFILE, (900, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
    sick.is_healed("store.too_many_files", types="ulimit -n")


def test_doctor_reports_an_openssl_policy_that_forbids_ed25519(sick: Any, tmp_path: Path) -> None:
    """For real: OpenSSL reads its policy when a process begins."""
    policy = tmp_path / "openssl.cnf"
    policy.write_text(WITHOUT_ED25519)
    asks = "from consilium.cli.doctor.machine import tls_fault; print(tls_fault())"

    def fault() -> str:
        said = subprocess.run([sys.executable, "-c", asks], capture_output=True, text=True, check=True)
        return said.stdout.strip()

    sick.reads(tls_fault=fault)
    sick.monkeypatch.setenv("OPENSSL_CONF", str(policy))
    sick.is_healed("openssl.no_ed25519", types="export OPENSSL_CONF=")


def test_doctor_suggests_another_rpc_port_if_the_port_is_taken(sick: Any) -> None:
    with socket.create_server((LOOPBACK, sick.config.rpc.port)):
        finding = sick.is_healed("config.port_taken", types="rpc.port=")
    assert "is taken by" in finding.detail


@ON_LINUX
def test_doctor_suggests_killing_the_process_on_the_p2p_port(sick: Any) -> None:
    listens = "import socket, sys; s = socket.create_server(('127.0.0.1', int(sys.argv[1])))"
    listens += "; print(flush=True); input()"
    with another(listens, str(sick.config.p2p.port)) as process:
        (finding,) = sick.findings()
        assert finding.command == f"kill {process.pid}"
        sick.type(finding.command)
        process.wait()
        assert sick.findings() == []


def test_doctor_reports_an_rpc_host_that_is_not_local(sick: Any) -> None:
    sick.type(f"consilium node set {sick.folder} rpc.host=192.0.2.1")
    sick.is_healed("config.invalid_value", types="rpc.host=localhost")


@ON_LINUX
def test_doctor_reports_a_second_node_with_the_same_key(sick: Any, tmp_path: Path) -> None:
    copy = tmp_path / "copy"
    shutil.copytree(sick.folder, copy)
    with another("print(flush=True); input()", "consilium", "node", "start", str(copy)) as process:
        (finding,) = sick.findings()
        assert (finding.code, finding.command) == ("key.doubled", f"kill {process.pid}")
        sick.type(finding.command)
        process.wait()
        assert sick.findings() == []


def test_the_real_machine_measurements_return_values() -> None:
    """Whatever it says, each reading gives an answer."""
    machine = Machine()
    assert machine.tls_fault() == ""
    assert machine.files_max(None)[0] > 0
