"""A Kubernetes control plane on loopback: etcd, the API server and the controllers that create pods.

There is no scheduler and no kubelet. The API server validates and admits each pod, but no container starts.
`.ci/install-tools FOLDER --kubernetes` installs the programs from conda-forge.
"""

from __future__ import annotations

import json
import secrets
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from tests.support.deployed import program
from tests.support.servers.certificates import self_signed

TIMEOUT_S = 120
POLL_S = 1
LOG_TAIL_CHARS = 2_000
CONTROLLERS = "deployment,garbagecollector,job,replicaset,resourcequota,serviceaccount,statefulset"


class ControlPlane:
    """Runs kubectl and Helm. They see only this control plane, and none of the user's own clusters or settings."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.kubeconfig = folder, folder / "kubeconfig"
        self.servers: dict[str, subprocess.Popen[bytes]] = {}
        self.environment = {"HOME": str(folder), "KUBECONFIG": str(self.kubeconfig)}

    def run(self, name: str, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        command = [program(name), "--kubeconfig", str(self.kubeconfig), *arguments]
        return subprocess.run(
            command, input=stdin, env=self.environment, capture_output=True, text=True, timeout=TIMEOUT_S
        )

    def output(self, name: str, *arguments: str, stdin: str = "") -> str:
        """Return a command's output. A warning, such as one about a deprecated field, counts as a failure."""
        process = self.run(name, *arguments, stdin=stdin)
        assert (process.returncode, process.stderr) == (0, ""), process.stderr
        return process.stdout

    def objects(self, namespace: str, kinds: str) -> list[dict[str, Any]]:
        return json.loads(self.output("kubectl", "get", kinds, "-n", namespace, "-o", "json"))["items"]

    def wait_for[T](self, condition: Callable[[], T], description: str) -> T:
        """Return the first true result of `condition`."""
        deadline_s = time.monotonic() + TIMEOUT_S
        while not (result := condition()):
            is_running = all(server.poll() is None for server in self.servers.values())
            if not is_running or time.monotonic() > deadline_s:
                logs = [(self.folder / f"{name}.log").read_text()[-LOG_TAIL_CHARS:] for name in self.servers]
                raise AssertionError("\n\n".join([f"Gave up waiting for {description}.", *logs]))
            time.sleep(POLL_S)
        return result


@contextmanager
def control_plane(folder: Path) -> Iterator[ControlPlane]:
    """Start a control plane whose data and logs are in `folder`."""
    cluster, (certificate, key), token = ControlPlane(folder), self_signed(folder), secrets.token_hex(16)
    etcd_port, etcd_peer_port, api_port = _free_ports(3)
    etcd_url, etcd_peer_url = f"http://127.0.0.1:{etcd_port}", f"http://127.0.0.1:{etcd_peer_port}"
    (folder / "tokens.csv").write_text(f"{token},admin,admin,system:masters\n")
    server = {"server": f"https://127.0.0.1:{api_port}", "certificate-authority": certificate}
    kubeconfig = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "test", "cluster": server}],
        "users": [{"name": "admin", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
        "current-context": "test",
    }
    cluster.kubeconfig.touch(0o600)
    cluster.kubeconfig.write_text(json.dumps(kubeconfig))
    with ExitStack() as stack:

        def start(name: str, *arguments: str) -> None:
            log = stack.enter_context((folder / f"{name}.log").open("wb"))
            cluster.servers[name] = process = subprocess.Popen(
                [program(name), *arguments], cwd=folder, env=cluster.environment, stdout=log, stderr=log
            )
            stack.enter_context(process)
            stack.callback(process.kill)

        start(
            "etcd",
            f"--listen-client-urls={etcd_url}",
            f"--advertise-client-urls={etcd_url}",
            f"--listen-peer-urls={etcd_peer_url}",
            f"--initial-advertise-peer-urls={etcd_peer_url}",
            f"--initial-cluster=default={etcd_peer_url}",
        )
        start(
            "kube-apiserver",
            f"--etcd-servers={etcd_url}",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            f"--secure-port={api_port}",
            f"--tls-cert-file={certificate}",
            f"--tls-private-key-file={key}",
            "--token-auth-file=tokens.csv",
            "--authorization-mode=RBAC",
            "--service-account-issuer=https://localhost",
            f"--service-account-key-file={certificate}",
            f"--service-account-signing-key-file={key}",
            "--service-cluster-ip-range=10.0.0.0/24",
        )
        cluster.wait_for(
            lambda: cluster.run("kubectl", "get", "--raw=/readyz").stdout == "ok", "the API server"
        )
        start(
            "kube-controller-manager",
            f"--kubeconfig={cluster.kubeconfig}",
            f"--controllers={CONTROLLERS}",
            "--leader-elect=false",
            "--secure-port=0",
        )
        cluster.wait_for(lambda: cluster.objects("default", "serviceaccounts"), "the controllers")
        yield cluster


def _free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        return [
            stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)
        ]
