"""A port that is taken is named, with who has it where the system shows that."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from consilium.config import port_owners
from consilium.config.loader import write_ports
from consilium.ledger.errors import Refused
from consilium.runtime.net.ports import LOOPBACK, first_free
from consilium.testkit.cluster.folder import create_cluster

pytestmark = pytest.mark.integration

SEES_PROCESSES = pytest.mark.skipif(sys.platform != "linux", reason="elsewhere it takes lsof")


@SEES_PROCESSES
def test_the_process_that_holds_a_port_is_identified() -> None:
    with socket.create_server((LOOPBACK, 0)) as server:
        found = port_owners.holder_of(server.getsockname()[1])
    assert found is not None
    assert found.endswith(f"(process {os.getpid()})")


@SEES_PROCESSES
def test_a_node_that_holds_a_port_is_identified_by_its_folder(tmp_path: Path) -> None:
    """Its open files are hidden, its arguments are not."""
    node = create_cluster(tmp_path / "demo", 1)[0]
    with socket.socket() as held:  # a port that nobody else has, and nobody listens at
        held.bind((LOOPBACK, 0))
        port = held.getsockname()[1]
        write_ports(node.config(), {"rpc": port})
        waits = "import sys; sys.stdin.read()"
        command = [sys.executable, "-c", waits, "consilium", "node", "start", str(node.path)]
        with subprocess.Popen(command, stdin=subprocess.PIPE) as process:
            assert port_owners.holder_of(port) == f"the node in {node.path} (process {process.pid})"


def test_a_node_does_not_start_at_a_port_that_is_taken(tmp_path: Path) -> None:
    config = create_cluster(tmp_path / "demo", 1)[0].config()
    port_owners.require_free_ports(config)
    with socket.create_server((LOOPBACK, config.rpc.port)), pytest.raises(Refused) as refused:
        port_owners.require_free_ports(config)
    assert refused.value.code == "config.port_taken"
    assert f"port {config.rpc.port} of the RPC is taken by " in refused.value.detail


@pytest.mark.parametrize("host", ["192.0.2.1", "2001:db8::1", "no.such.name.invalid"])
def test_a_listening_host_that_is_not_local_is_rejected(tmp_path: Path, host: str) -> None:
    config = create_cluster(tmp_path / "demo", 1)[0].config()
    replace = msgspec.structs.replace
    with pytest.raises(Refused, match=r"config\.invalid_value: \[rpc\] host: ") as refused:
        port_owners.require_free_ports(replace(config, rpc=replace(config.rpc, host=host)))
    assert host in refused.value.detail


def test_first_free_skips_ports_that_are_in_use_or_excluded() -> None:
    with socket.create_server((LOOPBACK, 0)) as server:
        port = server.getsockname()[1]
        chosen = first_free(LOOPBACK, port, [port + 1])
    assert chosen > port + 1
