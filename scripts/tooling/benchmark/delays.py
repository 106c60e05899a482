"""Add latency between validators with netem, on the loopback of a private network namespace.

The command re-executes itself inside the namespace. Only packets on the validators' peer ports are delayed, so
clients see only the added consensus latency. If the kernel lacks netem, `relay` adds the delay instead.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from typing import Final

from consilium.testkit.local_cluster import LocalCluster

NAMESPACE_VARIABLE: Final = "CONSILIUM_BENCH_NAMESPACE"
_BAND: Final = "1:3"


def enter_namespace() -> bool:
    """Re-execute this program in a network namespace with netem, unless it is in one.

    Return False if that is impossible.
    """
    if os.environ.get(NAMESPACE_VARIABLE):
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        return True
    if not all(shutil.which(tool) for tool in ("unshare", "ip", "tc")):
        return False
    namespace = ["unshare", "--map-root-user", "--net"]
    queues = ("root handle 1: prio", f"parent {_BAND} netem delay 1ms")
    netem_check = " && ".join(f"tc qdisc add dev lo {queue}" for queue in queues)
    if (
        subprocess.run([*namespace, "sh", "-c", netem_check], capture_output=True, check=False).returncode
        == 0
    ):
        os.environ[NAMESPACE_VARIABLE] = "1"
        os.execvp(namespace[0], [*namespace, sys.executable, *sys.argv])
    return False


def set_delay(cluster: LocalCluster, one_way_ms: float) -> None:
    """Set the one-way delay between validators. 0 removes it."""
    subprocess.run(["tc", "qdisc", "del", "dev", "lo", "root"], capture_output=True, check=False)
    if not one_way_ms:
        return
    _delay_band(one_way_ms)
    for node in cluster.nodes:
        for side in ("dport", "sport"):
            match = ["match", "ip", side, str(node.config().p2p.port), "0xffff"]
            _tc(
                "filter",
                "add",
                "dev",
                "lo",
                "protocol",
                "ip",
                "parent",
                "1:0",
                "prio",
                "1",
                "u32",
                *match,
                "flowid",
                _BAND,
            )


def _delay_band(one_way_ms: float) -> None:
    """Create a traffic band on the loopback interface that delays packets. Filters decide which packets enter it."""
    _tc("qdisc", "add", "dev", "lo", "root", "handle", "1:", "prio", "bands", "3", "priomap", *["0"] * 16)
    netem = ["netem", "limit", "100000", "delay", f"{one_way_ms}ms"]
    _tc("qdisc", "add", "dev", "lo", "parent", _BAND, "handle", "30:", *netem)


def _tc(*arguments: str) -> None:
    process = subprocess.run(["tc", *arguments], capture_output=True, text=True, check=False)
    if process.returncode != 0:
        raise RuntimeError(f"tc {' '.join(arguments)}: {process.stderr.strip()}")
