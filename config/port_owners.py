"""Who has a port of this machine, as far as the system tells its user: for a message, never to act on.

Linux lists the sockets that listen, and the open files of each process of the same user. A node hides its own
(`hardening`), but its arguments name its folder, and that says which ports it got. Elsewhere `lsof` is asked, if there.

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
from consilium.runtime.net.ports import is_free, is_here

PROC: Final = Path("/proc")
LISTENING: Final = "0A"
LSOF_TIMEOUT_S: Final = 3.0


def require_free_ports(config: Config) -> None:
    """Raises Refused where a node could not listen: the first of `port_faults`."""
    for _, refusal in port_faults(config):
        raise refusal


def port_faults(config: Config) -> Iterator[tuple[str, Refused]]:
    """Where a node could not listen, by the section that says so: `config.port_taken`, with who has it where that can
    be seen, or `config.invalid_value` for a host that is not this machine."""
    for name, what, section in (("p2p", "for nodes", config.p2p), ("rpc", "of the RPC", config.rpc)):
        if not is_here(section.host):
            detail = f"[{name}] host: {section.host} is no address of this machine, and no name of one"
            yield name, Refused("config.invalid_value", detail)
        elif section.port and not is_free(section.host, section.port):
            yield name, Refused("config.port_taken", taken(section.port, what))


def taken(port: int, what: str) -> str:
    """That a port is taken, in words."""
    return f"port {port} {what} is taken by {holder_of(port) or 'another program'}"


def holder_of(port: int) -> str | None:
    """Who listens at a port, as `the node in demo/node-0 (process 712)` or `nginx (process 80)`; None: nobody knows."""
    if not (PROC / "net" / "tcp").exists():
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
    """Nodes that run on this machine, as far as its processes can be seen: their numbers and folders."""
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


def _read(pid: int, name: str) -> str:
    try:
        return (PROC / str(pid) / name).read_text("utf-8", errors="replace")
    except OSError:
        return ""


def _node_folder(pid: int) -> Path | None:
    """The folder of a node's process, by its arguments: `… node start DIR …`."""
    arguments = _read(pid, "cmdline").split("\0")
    for place in range(1, len(arguments) - 2):
        if arguments[place : place + 2] == ["node", "start"] and "consilium" in " ".join(arguments[:place]):
            given = next((one for one in arguments[place + 2 :] if one and not one.startswith("-")), None)
            return None if given is None else _where(pid) / given
    return None


def _where(pid: int) -> Path:
    """A process's own folder, where its user may see it: arguments may be relative to it."""
    with contextlib.suppress(OSError):
        return Path(os.readlink(PROC / str(pid) / "cwd"))
    return Path()


def _ports(folder: Path) -> list[int]:
    with contextlib.suppress(Refused, OSError):
        return list(read_ports(load_config(folder / CONFIG_FILE, {}).ports_path).values())
    return []


def _has_open(pid: int, names: set[str]) -> bool:
    files = PROC / str(pid) / "fd"
    with contextlib.suppress(OSError):
        for name in os.listdir(files):
            with contextlib.suppress(OSError):  # closed meanwhile
                if os.readlink(files / name) in names:
                    return True
    return False


def _by_lsof(port: int) -> str | None:
    program = shutil.which("lsof")
    if program is None:
        return None
    command = [program, "-nP", f"-iTCP:{port}", "-sTCP:LISTEN", "-Fpc"]
    with contextlib.suppress(subprocess.TimeoutExpired, OSError):
        said = subprocess.run(command, capture_output=True, text=True, check=False, timeout=LSOF_TIMEOUT_S)
        fields = {line[:1]: line[1:] for line in reversed(said.stdout.splitlines())}
        if "p" in fields:
            return f"{fields.get('c', 'a program')} (process {fields['p']})"
    return None
