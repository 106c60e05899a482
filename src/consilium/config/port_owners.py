"""Identify the local process that holds a port. The result is best-effort, and is only for messages.

On Linux, /proc lists listening sockets and the open files of the user's own processes. A node hides its open files
(`hardening`), but its arguments name its folder, which has its ports. Other systems use `lsof` if it is installed.

Sources: proc(5), /proc/net/tcp, /proc/pid/fd; lsof(8), -F.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from consilium.config.layout import CONFIG_FILE
from consilium.config.loader import Config, load_config, read_ports
from consilium.ledger.errors import Refused
from consilium.runtime.files import exists
from consilium.runtime.net.ports import is_free, is_local_host

PROC: Final = Path("/proc")
LISTENING: Final = "0A"
LSOF_TIMEOUT_S: Final = 3.0


def require_free_ports(config: Config) -> None:
    """Check that the node can listen on its ports, and raise the first error of `port_faults` otherwise."""
    for _, refusal in port_faults(config):
        raise refusal


def port_faults(config: Config) -> Iterator[tuple[str, Refused]]:
    """Yield the section name and error for each address that the node cannot listen on.

    The error is `config.port_taken`, naming the process if known, or `config.invalid_value` if the host is not
    local.
    """
    p2p, rpc = config.p2p, config.rpc
    listeners = [
        ("p2p", "host", "for nodes", p2p.host, p2p.port),
        ("rpc", "host", "of the RPC", rpc.host, rpc.port),
    ]
    if rpc.portal_port:
        listeners.append(("rpc", "portal_host", "of the portal", rpc.portal_host, rpc.portal_port))
    for section_name, host_key, port_label, host, port in listeners:
        if not is_local_host(host):
            detail = f"[{section_name}] {host_key}: {host} is not an address or host name of this machine"
            yield section_name, Refused("config.invalid_value", detail)
        elif port and not is_free(host, port):
            yield section_name, Refused("config.port_taken", describe_port_conflict(port, port_label))


def describe_port_conflict(port: int, port_label: str) -> str:
    """Describe a port conflict, naming the process that holds the port if it is known."""
    return f"port {port} {port_label} is taken by {holder_of(port) or 'another program'}"


def holder_of(port: int) -> str | None:
    """Describe the process that listens on a port, such as `nginx (process 80)`, or return None if it is unknown."""
    if not exists(PROC / "net" / "tcp"):
        return _by_lsof(port)
    sockets = {f"socket:[{inode}]" for inode in _inodes(port)}
    for pid in _processes():
        folder = _node_folder(pid)
        if folder is not None and port in _ports(folder):
            return f"the node in {folder} (process {pid})"
        if folder is None and sockets and _has_open(pid, sockets):
            return f"{_read(pid, 'comm').strip() or 'a program'} (process {pid})"
    return None


def node_processes() -> Iterator[tuple[int, Path]]:
    """Yield the process id and folder of each visible node on this machine."""
    for pid in _processes():
        if (folder := _node_folder(pid)) is not None:
            yield pid, folder


def _inodes(port: int) -> Iterator[str]:
    for table in ("tcp", "tcp6"):
        with contextlib.suppress(OSError):
            for line in (PROC / "net" / table).read_text("ascii").splitlines()[1:]:
                fields = line.split()
                if fields[3] == LISTENING and int(fields[1].rpartition(":")[2], 16) == port:
                    yield fields[9]


def _processes() -> list[int]:
    with contextlib.suppress(OSError):
        return sorted(int(path.name) for path in PROC.iterdir() if path.name.isdigit())
    return []


def _read(pid: int, file_name: str) -> str:
    try:
        return (PROC / str(pid) / file_name).read_text("utf-8", errors="replace")
    except OSError:
        return ""


def _node_folder(pid: int) -> Path | None:
    """Return the folder in a process's `… node start DIR …` arguments, or None if it is not a node."""
    arguments = _read(pid, "cmdline").split("\0")
    for index in range(1, len(arguments) - 2):
        if arguments[index : index + 2] == ["node", "start"] and "consilium" in " ".join(arguments[:index]):
            folder = next(
                (
                    argument
                    for argument in arguments[index + 2 :]
                    if argument and not argument.startswith("-")
                ),
                None,
            )
            return None if folder is None else _working_directory(pid) / folder
    return None


def _working_directory(pid: int) -> Path:
    """Return a process's working directory, if it is visible, for resolving its relative arguments."""
    with contextlib.suppress(OSError):
        return Path(os.readlink(PROC / str(pid) / "cwd"))
    return Path()


def _ports(folder: Path) -> list[int]:
    with contextlib.suppress(Refused, OSError):
        return list(read_ports(load_config(folder / CONFIG_FILE, {}).ports_path).values())
    return []


def _has_open(pid: int, socket_names: set[str]) -> bool:
    descriptor_folder = PROC / str(pid) / "fd"
    with contextlib.suppress(OSError):
        for descriptor_name in os.listdir(descriptor_folder):
            with contextlib.suppress(OSError):  # the file was closed during the scan
                if os.readlink(descriptor_folder / descriptor_name) in socket_names:
                    return True
    return False


def _by_lsof(port: int) -> str | None:
    program = shutil.which("lsof")
    if program is None:
        return None
    command = [program, "-nP", f"-iTCP:{port}", "-sTCP:LISTEN", "-Fpc"]
    with contextlib.suppress(subprocess.TimeoutExpired, OSError):
        process = subprocess.run(command, capture_output=True, text=True, check=False, timeout=LSOF_TIMEOUT_S)
        fields = {line[:1]: line[1:] for line in reversed(process.stdout.splitlines())}
        if "p" in fields:
            return f"{fields.get('c', 'a program')} (process {fields['p']})"
    return None
