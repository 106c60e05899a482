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
from consilium.cli.doctor.examined import ExaminedNode
from consilium.cli.inspect import blocks, files
from consilium.cli.support.known_messages import source_allowlist
from consilium.cli.support.redaction import LEFT_OUT, Redactor
from consilium.client.rpc.streaming import download
from consilium.config.addresses import own_tls, own_token, rpc_url
from consilium.config.layout import LOG_FILE
from consilium.config.loader import Config, fields_of
from consilium.config.sections import SECTIONS
from consilium.ledger.errors import Refused
from consilium.node.metrics.descriptions import SERIES
from consilium.node.stores.disk import CHAIN_FOLDER, FOLDERS, PROMISE_FOLDER
from consilium.runtime.files import exists

PACKAGE: Final = "consilium"
LOG_BYTES_MAX: Final = 2 * 1024 * 1024
"""The maximum number of bytes that are read from the end of the log."""
LOG_LINES_MAX: Final = 5_000
METRICS_BYTES_MAX: Final = 1024 * 1024
FILES_MAX: Final = 100_000
"""The maximum number of files whose sizes are summed per store."""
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
    redactor: Redactor = field(default_factory=Redactor)

    @cached_property
    def examined(self) -> ExaminedNode:
        """The node's files and status, as `consilium doctor` loads them."""
        return ExaminedNode(self.folder)

    @property
    def config(self) -> Config:
        """The node's configuration. Raises `Refused` (`config.*`)."""
        return self.examined.config


def assign_node_aliases(node: Node) -> None:
    """Assign aliases to the known nodes in key order, so that every node's bundle uses the same ones.

    If the configuration is unreadable, nodes get generic id aliases.
    """
    with suppress(Refused):
        names_by_key = {peer.key.hex(): peer.name for peer in node.config.p2p.peers}
        with suppress(Refused):
            names_by_key[node.examined.public_key.hex()] = node.config.node.name
        for number, (key, name) in enumerate(sorted(names_by_key.items()), 1):
            node.redactor.set_alias(f"node {number}", key, name)


def about(node: Node) -> dict[str, Any]:
    """Program, contract and package versions; system, memory and limits."""
    import resource

    requirement_matches = (_REQUIRED.match(requirement) for requirement in metadata.requires(PACKAGE) or ())
    package_names = sorted({match[0] for match in requirement_matches if match is not None})
    system, machine = platform.system(), platform.machine()
    return {
        "version": consilium.__version__,
        "rules": contract_digests.about(),
        "packages": {name: version for name in package_names if (version := _version(name))},
        "python": platform.python_version(),
        "openssl": _numeric_version(ssl.OPENSSL_VERSION.partition(" ")[2]),
        "system": system if system in SYSTEMS else LEFT_OUT,
        "kernel": _numeric_version(platform.release()),
        "machine": machine if machine in MACHINES else LEFT_OUT,
        "processors": os.cpu_count(),
        "memory_bytes": os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES"),
        "open_files_max": resource.getrlimit(resource.RLIMIT_NOFILE),
        "in_a_container": any(
            exists(Path(marker_path)) for marker_path in ("/.dockerenv", "/run/.containerenv")
        ),
        "is_root": os.geteuid() == 0,
        "utf8": sys.getfilesystemencoding() == "utf-8",
    }


def configuration(node: Node) -> dict[str, Any]:
    """The settings, with text values and list contents omitted."""
    settings_by_section: dict[str, Any] = {}
    for name, section_type in SECTIONS.items():
        section = getattr(node.config, name)
        settings_by_section[name] = {
            setting_field.name: _redact_setting(
                getattr(section, setting_field.name), setting_field.type, setting_field.default
            )
            for setting_field in fields_of(section_type)
        }
    return settings_by_section


def status(node: Node) -> dict[str, Any]:
    """The running node's status, including consensus and validators."""
    node_status = node.examined.status
    if node_status is None:
        raise Refused("rpc.unreachable", "the node is not running, or does not respond")
    for validator in node_status["validators"]:
        node.redactor.set_alias(
            f"institution of {node.redactor.alias_of(validator['key'])}", validator["institution"]
        )
    return node.redactor.redact_fields(node_status)


def chain(node: Node) -> dict[str, Any]:
    """A stopped node's latest block and vote log position."""
    if node.examined.is_running:
        return {"runs": True}
    if node.examined.machine.user != node.examined.machine.user_of(node.config.key_path):
        raise Refused("store.no_rights", "only the user who owns this node may open its stores")
    latest_block = blocks.block_from_store(node.config, None)["value"]
    header = latest_block["block"]["header"]
    votes: dict[str, Any] = {}
    path = node.config.data_dir / PROMISE_FOLDER / "votes"
    if exists(path):
        with path.open("rb") as file:
            votes = _votes(file)
    return {
        "height": header["height"],
        "time_ms": header["time_ms"],
        "chain_id": header["chain_id"],
        "state_root": header["state_root"],
        "certificate_view": (latest_block["certificate"] or {}).get("view"),
        "batches": len(latest_block["block"]["batches"]),
        "votes": votes,
    }


def doctor(node: Node) -> list[dict[str, Any]]:
    """The findings of `consilium doctor`, with codes and causes."""
    return [
        {"code": finding.code, "detail": node.redactor.text(finding.detail), "cause": finding.value["cause"]}
        for finding in examine(node.examined)
    ]


def stores(node: Node) -> dict[str, Any]:
    """The size of each store and of its disk."""
    usage_by_store: dict[str, Any] = {}
    data_dir = node.config.data_dir
    for name in (*FOLDERS, "gateway", "emergency", "."):
        folder = data_dir / name
        if not exists(folder):
            usage_by_store[name] = None
            continue
        disk_stat = os.statvfs(folder)
        sizes = [] if name == "." else list(_sizes(folder))
        usage_by_store[name] = {
            "bytes": sum(sizes),
            "files": len(sizes),
            "disk_bytes": disk_stat.f_blocks * disk_stat.f_frsize,
            "free_bytes": disk_stat.f_bavail * disk_stat.f_frsize,
            "free_files": disk_stat.f_favail,
            "read_only": bool(disk_stat.f_flag & os.ST_RDONLY),
            "mode": f"{folder.stat().st_mode & 0o7777:04o}",
        }
    usage_by_store["is_damaged"] = exists(data_dir / CHAIN_FOLDER / "damaged")
    return usage_by_store


def series(node: Node) -> str:
    """The running node's metrics."""
    raw = asyncio.run(_metrics(node.config))
    return "".join(
        f"{redacted_line}\n"
        for raw_line in raw.decode("utf-8", "replace").splitlines()
        if (redacted_line := _redact_metric(node, raw_line))
    )


def log(node: Node) -> str:
    """The end of the log, one JSON object per line."""
    if node.log is not None:
        raw = _read_tail(node.log)
    else:
        path = node.folder / LOG_FILE
        if not exists(path):
            raise Refused("cli.unreadable", "the node's folder has no log: specify one with --log")
        with path.open("rb") as file:
            raw = _read_tail(file)
    lines = raw.decode("utf-8", "replace").splitlines()[-LOG_LINES_MAX:]
    return "".join(
        f"{json.dumps(redacted_entry, ensure_ascii=False)}\n"
        for line in lines
        if (redacted_entry := _redact_log_line(node.redactor, line))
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


def _version(package_name: str) -> str | None:
    try:
        return _numeric_version(metadata.version(package_name))
    except metadata.PackageNotFoundError:
        return None  # a dependency for another platform


def _numeric_version(text: str) -> str:
    """Return only the numeric part of a version, because a suffix may contain identifying text."""
    match = _NUMBERS.match(text)
    return match[0] if match else LEFT_OUT


def _redact_setting(value: Any, setting_type: Any, default: Any) -> Any:
    if value is None or isinstance(value, bool | int | float):
        return value
    if isinstance(value, str):
        if _is_choice(setting_type) or value in HOSTS or not value:
            return value
        return "as by default" if value == default else "given"
    return f"{len(value)} items"


def _is_choice(setting_type: Any) -> bool:
    """Return whether a type is a `Literal` with a fixed set of values."""
    return get_origin(setting_type) is Literal or any(
        get_origin(member_type) is Literal for member_type in get_args(setting_type)
    )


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
    async for chunk in download(rpc_url(config), "/metrics", own_token(config), own_tls(config)):
        raw += chunk
        if len(raw) > METRICS_BYTES_MAX:
            break
    return raw[:METRICS_BYTES_MAX]


def _redact_metric(node: Node, line: str) -> str:
    """Redact one metrics line, or return an empty string if it is not one of this program's metrics."""
    match = _SERIES.fullmatch(line)
    if match is None or match[1] not in SERIES:
        return ""
    name, suffix, labels, value = match.groups()
    allowed_names = source_allowlist().names
    label_text = ",".join(
        f'{label}="{label_value}"'
        if label_value in allowed_names or _is_bound(label, label_value)
        else f'{label}="{node.redactor.text(label_value)}"'
        for label, label_value in _LABEL.findall(labels or "")
        if label in allowed_names or label == "le"
    )
    return f"{name}{suffix or ''}{f'{{{label_text}}}' if label_text else ''} {value}"


def _is_bound(label: str, value: str) -> bool:
    return label == "le" and bool(re.fullmatch(r"\+Inf|[\d.e+-]{1,24}", value))


def _read_tail(file: BinaryIO) -> bytes:
    """Read the last LOG_BYTES_MAX bytes of a file or pipe, starting at a line boundary."""
    if file.seekable():
        length = file.seek(0, os.SEEK_END)
        file.seek(max(0, length - LOG_BYTES_MAX))
        raw, is_truncated = file.read(LOG_BYTES_MAX), length > LOG_BYTES_MAX
    else:
        raw, is_truncated = b"", False
        while chunk := file.read(LOG_BYTES_MAX):
            is_truncated = is_truncated or len(raw) + len(chunk) > LOG_BYTES_MAX
            raw = (raw + chunk)[-LOG_BYTES_MAX:]
    return raw.partition(b"\n")[2] if is_truncated else raw


def _redact_log_line(redactor: Redactor, line: str) -> dict[str, Any]:
    """Redact one JSON or plain-text log line. Returns {} if nothing in it is safe."""
    try:
        log_fields = json.loads(line)
    except ValueError, RecursionError:
        match = _LINE.fullmatch(line)
        message = redactor.text(match[2]) if match else redactor.trace(line)
        if message in ("", LEFT_OUT):
            return {}
        return {"at": match[1], "said": message} if match else {"exception": message}
    return redactor.redact_fields(log_fields) if isinstance(log_fields, dict) else {}
