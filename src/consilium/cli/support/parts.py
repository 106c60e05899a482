"""The collectors of the support bundle. Their output either passes through `Redactor` or consists only of numbers."""

from __future__ import annotations

import asyncio
import json
import os
import platform
import re
import ssl
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from importlib import metadata
from pathlib import Path
from typing import Any, BinaryIO, Final, Literal, get_args, get_origin

import consilium
from consilium.appkit import contract_digests
from consilium.cli.doctor.examination import examine
from consilium.cli.doctor.examined import Examined
from consilium.cli.inspect import blocks, files
from consilium.cli.support.known_messages import source_allowlist
from consilium.cli.support.redaction import LEFT_OUT, Redactor
from consilium.client.rpc.streaming import download
from consilium.config.addresses import own_tls, rpc_url
from consilium.config.layout import LOG_FILE
from consilium.config.loader import Config, fields_of
from consilium.config.sections import SECTIONS
from consilium.ledger.errors import Refused
from consilium.node.metrics.descriptions import SERIES
from consilium.node.stores.disk import CHAIN_FOLDER, FOLDERS, PROMISE_FOLDER

PACKAGE: Final = "consilium"
LOG_BYTES_MAX: Final = 2 * 1024 * 1024
"""The most bytes that are read from the end of the log."""
LOG_LINES_MAX: Final = 5_000
METRICS_BYTES_MAX: Final = 1024 * 1024
FILES_MAX: Final = 100_000
"""The most files whose sizes are summed per store."""
HOSTS: Final = frozenset({"localhost", "127.0.0.1", "::1", "::", "0.0.0.0"})
SYSTEMS: Final = frozenset({"Linux", "Darwin"})
MACHINES: Final = frozenset({"x86_64", "aarch64", "arm64"})
_REQUIRED: Final = re.compile(r"[A-Za-z0-9._-]+")
_NUMBERS: Final = re.compile(r"\d{1,4}(?:\.\d{1,5}){0,3}")
_SERIES: Final = re.compile(r"(\w+?)(_total|_bucket|_sum|_count)?(?:\{(.*)\})? ([-+\w.]+)")
_LABEL: Final = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')
_LINE: Final = re.compile(r"(\d\d:\d\d:\d\d)  (.*)")


@dataclass
class Node:
    """The node that the bundle describes, and its log if that is not in its folder."""

    folder: Path
    log: BinaryIO | None = None
    harmless: Redactor = field(default_factory=Redactor)

    @cached_property
    def examined(self) -> Examined:
        """The doctor's view of the node."""
        return Examined(self.folder)

    @property
    def config(self) -> Config:
        """The node's configuration. Raises `Refused` (`config.*`)."""
        return self.examined.config


def assign_node_aliases(node: Node) -> None:
    """Assign aliases to the known nodes in key order, so that every node's bundle uses the same ones.

    If the configuration is unreadable, nodes get generic id aliases.
    """
    with suppress(Refused):
        names = {one.key.hex(): one.name for one in node.config.p2p.peers}
        with suppress(Refused):
            names[node.examined.key.public.hex()] = node.config.node.name
        for number, (key, name) in enumerate(sorted(names.items()), 1):
            node.harmless.call(f"node {number}", key, name)


def about(node: Node) -> dict[str, Any]:
    """Program, contract and package versions; system, memory and limits."""
    import resource

    required = (_REQUIRED.match(one) for one in metadata.requires(PACKAGE) or ())
    names = sorted({one[0] for one in required if one is not None})
    system, machine = platform.system(), platform.machine()
    return {
        "version": consilium.__version__,
        "rules": contract_digests.about(),
        "packages": {name: version for name in names if (version := _version(name))},
        "python": platform.python_version(),
        "openssl": _numbers(ssl.OPENSSL_VERSION.partition(" ")[2]),
        "system": system if system in SYSTEMS else LEFT_OUT,
        "kernel": _numbers(platform.release()),
        "machine": machine if machine in MACHINES else LEFT_OUT,
        "processors": os.cpu_count(),
        "memory_bytes": os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES"),
        "open_files_max": resource.getrlimit(resource.RLIMIT_NOFILE),
        "in_a_container": any(Path(one).exists() for one in ("/.dockerenv", "/run/.containerenv")),
        "is_root": os.geteuid() == 0,
        "utf8": sys.getfilesystemencoding() == "utf-8",
    }


def configuration(node: Node) -> dict[str, Any]:
    """The settings, with text values and list contents omitted."""
    said: dict[str, Any] = {}
    for name, kind in SECTIONS.items():
        section = getattr(node.config, name)
        said[name] = {
            one.name: _setting(getattr(section, one.name), one.type, one.default) for one in fields_of(kind)
        }
    return said


def status(node: Node) -> dict[str, Any]:
    """The running node's status, including consensus and validators."""
    said = node.examined.status
    if said is None:
        raise Refused("rpc.unreachable", "the node is not running, or does not respond")
    for one in said["validators"]:
        node.harmless.call(f"institution of {node.harmless.mark(one['key'])}", one["institution"])
    return node.harmless.members(said)


def chain(node: Node) -> dict[str, Any]:
    """A stopped node's latest block and vote log position."""
    if node.examined.runs:
        return {"runs": True}
    if node.examined.machine.user != node.examined.machine.user_of(node.config.key_path):
        raise Refused("store.no_rights", "only the user who owns this node may open its stores")
    found = blocks.block_from_store(node.config, None)["value"]
    header = found["block"]["header"]
    votes: dict[str, Any] = {}
    path = node.config.data_dir / PROMISE_FOLDER / "votes"
    if path.exists():
        with path.open("rb") as file:
            votes = _votes(file)
    return {
        "height": header["height"],
        "time_ms": header["time_ms"],
        "chain_id": header["chain_id"],
        "state_root": header["state_root"],
        "certificate_view": (found["certificate"] or {}).get("view"),
        "batches": len(found["block"]["batches"]),
        "votes": votes,
    }


def doctor(node: Node) -> list[dict[str, Any]]:
    """The findings of `consilium doctor`, with codes and causes."""
    return [
        {"code": one.code, "detail": node.harmless.text(one.detail), "cause": one.value["cause"]}
        for one in examine(node.examined)
    ]


def stores(node: Node) -> dict[str, Any]:
    """The size of each store and of its disk."""
    said: dict[str, Any] = {}
    data = node.config.data_dir
    for name in (*FOLDERS, "gateway", "emergency", "."):
        folder = data / name
        if not folder.exists():
            said[name] = None
            continue
        system = os.statvfs(folder)
        sizes = [] if name == "." else list(_sizes(folder))
        said[name] = {
            "bytes": sum(sizes),
            "files": len(sizes),
            "disk_bytes": system.f_blocks * system.f_frsize,
            "free_bytes": system.f_bavail * system.f_frsize,
            "free_files": system.f_favail,
            "read_only": bool(system.f_flag & os.ST_RDONLY),
            "mode": f"{folder.stat().st_mode & 0o7777:04o}",
        }
    said["is_damaged"] = (data / CHAIN_FOLDER / "damaged").exists()
    return said


def series(node: Node) -> str:
    """The running node's metrics."""
    raw = asyncio.run(_metrics(node.config))
    return "".join(
        f"{line}\n" for one in raw.decode("utf-8", "replace").splitlines() if (line := _series(node, one))
    )


def log(node: Node) -> str:
    """The end of the log, one JSON object per line."""
    if node.log is not None:
        raw = _end_of(node.log)
    else:
        path = node.folder / LOG_FILE
        if not path.exists():
            raise Refused("cli.unreadable", "the node's folder has no log: specify one with --log")
        with path.open("rb") as file:
            raw = _end_of(file)
    lines = raw.decode("utf-8", "replace").splitlines()[-LOG_LINES_MAX:]
    return "".join(
        f"{json.dumps(one, ensure_ascii=False)}\n" for line in lines if (one := _logged(node.harmless, line))
    )


PARTS: Final[Mapping[str, Callable[[Node], Any]]] = {
    "about.json": about,
    "configuration.json": configuration,
    "status.json": status,
    "chain.json": chain,
    "stores.json": stores,
    "doctor.json": doctor,
    "metrics.txt": series,
    "log.ndjson": log,
}
"""The collectors, in order. `status` must run early because it assigns the institutions' aliases."""


def _version(name: str) -> str | None:
    try:
        return _numbers(metadata.version(name))
    except metadata.PackageNotFoundError:
        return None  # a dependency for another platform


def _numbers(text: str) -> str:
    """Return only the numeric part of a version, because a suffix may contain identifying text."""
    found = _NUMBERS.match(text)
    return found[0] if found else LEFT_OUT


def _setting(value: Any, kind: Any, default: Any) -> Any:
    if value is None or isinstance(value, bool | int | float):
        return value
    if isinstance(value, str):
        if _is_choice(kind) or value in HOSTS or not value:
            return value
        return "as by default" if value == default else "given"
    return f"{len(value)} items"


def _is_choice(kind: Any) -> bool:
    """Return whether a type is a `Literal` with a fixed set of values."""
    return get_origin(kind) is Literal or any(get_origin(one) is Literal for one in get_args(kind))


def _votes(file: BinaryIO) -> dict[str, Any]:
    """Return the height and view of the validator's last vote, or {} if it has never voted."""
    try:
        votes = files.inspect(file)["value"]["votes"]
    except Refused as refusal:
        return {} if refusal.code == "cli.not_ours" else {"code": refusal.code}
    return {name: votes[name] for name in ("height", "view", "changed")}


def _sizes(folder: Path) -> Iterator[int]:
    for number, path in enumerate(folder.rglob("*")):
        if number >= FILES_MAX:
            return
        try:
            yield path.lstat().st_size
        except OSError:
            continue  # deleted during the scan


async def _metrics(config: Config) -> bytes:
    raw = b""
    async for piece in download(rpc_url(config), "/metrics", None, own_tls(config)):
        raw += piece
        if len(raw) > METRICS_BYTES_MAX:
            break
    return raw[:METRICS_BYTES_MAX]


def _series(node: Node, line: str) -> str:
    """Redact one metrics line, or return an empty string if it is not one of this program's metrics."""
    found = _SERIES.fullmatch(line)
    if found is None or found[1] not in SERIES:
        return ""
    name, suffix, labels, value = found.groups()
    known = source_allowlist().names
    said = ",".join(
        f'{label}="{one if one in known or _is_bound(label, one) else node.harmless.text(one)}"'
        for label, one in _LABEL.findall(labels or "")
        if label in known or label == "le"
    )
    return f"{name}{suffix or ''}{f'{{{said}}}' if said else ''} {value}"


def _is_bound(label: str, value: str) -> bool:
    return label == "le" and bool(re.fullmatch(r"\+Inf|[\d.e+-]{1,24}", value))


def _end_of(file: BinaryIO) -> bytes:
    """Read the last LOG_BYTES_MAX bytes of a file or pipe, starting at a line boundary."""
    if file.seekable():
        length = file.seek(0, os.SEEK_END)
        file.seek(max(0, length - LOG_BYTES_MAX))
        raw, is_cut = file.read(LOG_BYTES_MAX), length > LOG_BYTES_MAX
    else:
        raw, is_cut = b"", False
        while piece := file.read(LOG_BYTES_MAX):
            is_cut = is_cut or len(raw) + len(piece) > LOG_BYTES_MAX
            raw = (raw + piece)[-LOG_BYTES_MAX:]
    return raw.partition(b"\n")[2] if is_cut else raw


def _logged(harmless: Redactor, line: str) -> dict[str, Any]:
    """Redact one JSON or plain-text log line. Returns {} if nothing in it is safe."""
    try:
        members = json.loads(line)
    except (ValueError, RecursionError):
        found = _LINE.fullmatch(line)
        said = harmless.text(found[2]) if found else harmless.trace(line)
        if said in ("", LEFT_OUT):
            return {}
        return {"at": found[1], "said": said} if found else {"exception": said}
    return harmless.members(members) if isinstance(members, dict) else {}
