"""Create the hosts, and run an operator's commands on them.

Each host has its own network namespace, and its own folders in a mount namespace. It reaches the other hosts only
through the relay. A veth pair connects it to the script, which plays the people and the identity provider.
"""

from __future__ import annotations

import json
import os
import shlex
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from scripts.tooling.deployment import relay
from scripts.tooling.deployment.guide import Command
from scripts.tooling.deployment.releases import CHECKOUT_PYTHON

SERVICE_USER: Final = "consilium"
HOME: Final = "/var/lib/consilium"
PROVIDER_NAME, PROVIDER_ADDRESS = "login.example", "10.60.0.1"
OWN_FOLDERS: Final = (
    "/opt",
    "/srv",
    "/run",
    "/var/lib",
    "/var/log",
    "/usr/local/bin",
    "/etc/nginx",
    "/etc/consilium",
    "/etc/systemd/system",
)
COMMAND_TIMEOUT_S: Final = 300
WAIT_TIMEOUT_S: Final = 300
POLL_INTERVAL_S: Final = 1.0


class DeploymentFailed(Exception):
    """A step did not have the result that the manual promises."""


def require(condition: object, problem: str) -> None:
    """Fail the deployment unless a condition holds."""
    if not condition:
        raise DeploymentFailed(problem)


def wait_until(condition: Callable[[], object], description: str) -> None:
    """Poll a condition, and fail the deployment if it does not hold in time."""
    deadline_s = time.monotonic() + WAIT_TIMEOUT_S
    while not condition():
        require(time.monotonic() < deadline_s, f"The script waited {WAIT_TIMEOUT_S} s until {description}.")
        time.sleep(POLL_INTERVAL_S)


def concurrently[T](task: Callable[[T], object], items: Iterable[T]) -> None:
    """Run a task for all items at once, as the operators of different institutions would."""
    with ThreadPoolExecutor() as threads:
        list(threads.map(task, items))


@dataclass
class Host:
    """One institution's machine. `root` holds its own folders, and the process `pid` holds its namespaces."""

    name: str
    number: int
    root: Path
    pid: int = 0

    @property
    def label(self) -> str:
        """The name as a DNS label, such as `st-anna`."""
        return self.name.lower().replace(".", "").replace(" ", "-")

    @property
    def domain(self) -> str:
        return f"{self.label}.example"

    @property
    def wan_address(self) -> str:
        return f"10.50.0.{self.number}"

    @property
    def lan_address(self) -> str:
        return f"10.60.{self.number}.2"

    def path(self, path_on_host: str) -> Path:
        """Return where the script finds a file of this host. A relative path starts at the service user's home."""
        return self.root / Path(HOME, path_on_host).relative_to("/")

    def write(self, path_on_host: str, content: str | bytes, owner: str = SERVICE_USER) -> None:
        """Write a file that only its owner can read."""
        path = self.path(path_on_host)
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        path.chmod(0o600)
        shutil.chown(path, owner)

    def attempt(self, command: str, user: str = "") -> subprocess.CompletedProcess[str]:
        """Run a command line, and return its result. By default, `consilium` runs as the service user."""
        user = user or (SERVICE_USER if command.startswith("consilium ") else "root")
        enter = ["nsenter", "--target", str(self.pid), "--net", "--mount", "runuser", "--user", user, "--"]
        path = f"/usr/local/bin:{os.environ['PATH'] if user == 'root' else os.defpath}"
        variables = [f"PATH={path}", f"HOME={HOME}", "LANG=C.UTF-8", "COLUMNS=160"]
        return subprocess.run(
            [*enter, "env", "-i", *variables, "sh", "-ec", f"[ ! -x ~ ] || cd; {command}"],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=COMMAND_TIMEOUT_S,
            check=False,
        )

    def run(self, command: str, user: str = "") -> str:
        """Show and run a command line, and return its output. The command must succeed."""
        sys.stderr.write(f"{self.label}$ {command}\n")  # One write keeps the lines of several threads apart.
        result = self.attempt(command, user)
        require(result.returncode == 0, f"{self.label}: {command}\n{result.stdout}{result.stderr}")
        return result.stdout

    def json(self, command: str) -> Any:
        """Run a `consilium` command, and return its result."""
        return json.loads(self.run(f"{command} --json"))

    def follow(self, command: Command, replacements: dict[str, str] | None = None) -> str:
        """Run a command from the manual, with this institution's values in place of the examples."""
        return self.run(command.filled_in(replacements or {}))

    def configure(self, settings: dict[str, object]) -> None:
        """Change the node's configuration."""
        assignments = shlex.join(f"{key}={value}" for key, value in settings.items())
        self.run(f"consilium node set node {assignments}")

    def start_daemon(self, name: str, command: str, user: str = "root") -> None:
        """Run a server in the background. It ends with the deployment."""
        log = f"/var/log/{name}.log"
        self.run(f"install -o {user} /dev/null {log}")
        self.run(f"setsid {command} >>{log} 2>&1 &", user)

    def cut_off(self) -> None:
        """Drop every packet between this host and the other hosts."""
        (relay.OUTAGES / self.wan_address).touch()

    def reconnect(self) -> None:
        (relay.OUTAGES / self.wan_address).unlink()


def create_hosts(names: Sequence[str], folder: Path) -> list[Host]:
    """Create and connect the hosts. The process must be in the namespaces that `scripts/deployment` has created."""
    require(
        os.getppid() == 1, "Only scripts/deployment may create the hosts, because they replace /etc and /run."
    )
    hosts = [Host(name, number, folder / f"host-{number}") for number, name in enumerate(names, 1)]
    _replace_system_folders(hosts)
    _shell(f"ip link set lo up; ip address add {PROVIDER_ADDRESS}/32 dev lo")
    relay_process = subprocess.Popen(
        [sys.executable, "-P", relay.__file__, *(host.wan_address for host in hosts)], stdout=subprocess.PIPE
    )
    require(relay_process.stdout and relay_process.stdout.readline(), "The relay did not start.")
    for host in hosts:
        _connect(host)
        _mount_own_folders(host)
    return hosts


def _replace_system_folders(hosts: Sequence[Host]) -> None:
    """Keep the hosts' users and names out of the machine's own /etc."""
    _shell(
        "mount -t tmpfs -o mode=755 run /run; mkdir /run/etc /run/etc-work; "
        "mount -t overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/etc-work etc /etc; "
        f"mkdir -p {relay.OUTAGES} /etc/nginx /etc/consilium /etc/systemd/system /etc/sysusers.d"
    )
    lines = [
        f"127.0.0.1 localhost {socket.gethostname()}",
        "::1 localhost",
        f"{PROVIDER_ADDRESS} {PROVIDER_NAME}",
    ]
    for host in hosts:
        services = " ".join(f"{service}.{host.domain}" for service in ("records", "fhir", "db", "s3"))
        lines += [f"{host.wan_address} node.{host.domain}", f"{host.lan_address} {services}"]
    Path("/etc/hosts").unlink(missing_ok=True)
    Path("/etc/hosts").write_text("\n".join(lines) + "\n")


def _connect(host: Host) -> None:
    wan, lan, router = relay.device_name(host.wan_address), f"lan{host.number}", f"10.60.{host.number}.1"
    ip = f"ip -n {host.label}"
    _shell(
        f"ip netns add {host.label}; {ip} link set lo up; "
        f"ip link set {wan} netns {host.label}; "
        f"{ip} address add {host.wan_address}/24 dev {wan}; {ip} link set {wan} up; "
        f"ip link add name {lan} type veth peer name lan netns {host.label}; "
        f"ip address add {router}/24 dev {lan}; ip link set {lan} up; "
        f"{ip} address add {host.lan_address}/24 dev lan; {ip} link set lan up; "
        f"{ip} route add {PROVIDER_ADDRESS} via {router}"
    )


def _mount_own_folders(host: Host) -> None:
    for folder in OWN_FOLDERS:
        host.path(folder).mkdir(parents=True)
    shutil.copy(Path(__file__).with_name("systemctl"), host.path("/usr/local/bin"))
    mounts = ""
    python_folder = CHECKOUT_PYTHON.parents[1]
    if any(
        python_folder.is_relative_to(folder) for folder in OWN_FOLDERS
    ):  # The host's folder would hide it.
        mount_point = host.path(str(python_folder))
        mount_point.mkdir(parents=True)
        mounts += shlex.join(["mount", "--bind", "-o", "ro", str(python_folder), str(mount_point)]) + "; "
    mounts += "".join(
        f"mount --rbind {shlex.quote(str(host.path(folder)))} {folder}; " for folder in OWN_FOLDERS
    )
    holder = subprocess.Popen(
        ["ip", "netns", "exec", host.label, "sh", "-ec", f"{mounts}echo ready; exec sleep infinity"],
        stdout=subprocess.PIPE,
    )
    require(holder.stdout and holder.stdout.readline(), f"The folders of {host.name} could not be mounted.")
    host.pid = holder.pid


def _shell(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True)
