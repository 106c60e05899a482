"""Add latency between validators through a proxy process, for kernels without netem.

The process forwards all peer traffic. It prints its ports as one line of JSON ([[from, to, port], …]), then reads
delays in seconds from standard input and acknowledges each with a line. Its cost is the same with and without
delay, and is attributed neither to the nodes nor to the load generator.
"""

from __future__ import annotations

import asyncio
import json
import select
import signal
import subprocess
import sys
from typing import Final

from consilium.testkit.cluster.links import Network, dial_through
from consilium.testkit.local_cluster import LocalCluster
from scripts.tooling import ROOT

ANSWER_TIMEOUT_S: Final = 30.0
END_TIMEOUT_S: Final = 10.0


class Relay:
    """The proxy process that adds latency. Call `prepare` before the nodes start, and `close` at the end."""

    def __init__(self) -> None:
        self._process: subprocess.Popen[str] | None = None

    def prepare(self, cluster: LocalCluster) -> None:
        """Start the proxy, and configure the cluster's nodes to connect through it. This call blocks."""
        ports = [str(node.config().p2p.port) for node in cluster.nodes]
        command = [sys.executable, "-m", "scripts.tooling.benchmark.relay", *ports]
        self._process = subprocess.Popen(
            command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        dial_through(
            cluster.nodes, {(source, target): port for source, target, port in json.loads(self._read_line())}
        )

    def set_delay(self, one_way_ms: float) -> None:
        """Set the one-way delay between all nodes. This call blocks."""
        if self._process is None or self._process.stdin is None:
            raise RuntimeError("the latency proxy is not running")
        self._process.stdin.write(f"{one_way_ms / 1e3}\n")
        self._process.stdin.flush()
        self._read_line()

    def close(self) -> None:
        """Stop the process by closing its input. This call blocks."""
        if self._process is not None:
            try:
                self._process.communicate(timeout=END_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                self._process.kill()
                self._process.communicate()

    def _read_line(self) -> str:
        if self._process is None or self._process.stdout is None:
            raise RuntimeError("the latency proxy is not running")
        ready, _, _ = select.select([self._process.stdout], [], [], ANSWER_TIMEOUT_S)
        line = self._process.stdout.readline() if ready else ""
        if not line:
            raise RuntimeError("the latency proxy has exited or is not responding")
        return line


async def _run_proxy(p2p_ports: list[int]) -> None:
    network = Network(p2p_ports)
    await network.start()
    print(json.dumps([[*pair, port] for pair, port in network.ports.items()]), flush=True)
    while line := await asyncio.to_thread(sys.stdin.readline):
        network.delay(float(line))
        print("set", flush=True)
    network.stop()


if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the proxy exits when the benchmark closes stdin
    asyncio.run(_run_proxy([int(port) for port in sys.argv[1:]]))
