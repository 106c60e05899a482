"""Suggest a command that fixes a node's start-up error, by error code.

The catalogue gives general remedies. These are specific to the node's folder, and use the file, line and key at the
start of the error's detail.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from consilium.cli.doctor.examined import ExaminedNode
from consilium.cli.doctor.finding import Finding
from consilium.cli.doctor.machine import SUDO_FOLDERS, name_of, program, shell_command
from consilium.config.layout import PASSPHRASE_FILE
from consilium.ledger.errors import Refused
from consilium.node.app.startup import PASSPHRASE_VARIABLE
from consilium.node.stores.disk import CHAIN_FOLDER, FOLDERS, PROMISE_FOLDER
from consilium.runtime.clock import CLOCK_VARIABLE
from consilium.runtime.files import exists, is_dir, names_in

_FILE: Final = re.compile(r"(?P<file>/.*?): ")
_KEY: Final = re.compile(r"/.*?: line \d+: \[(?P<section>\w+)\] (?P<key>\w+)")
_LINE: Final = re.compile(r"(?P<file>/.*?): .*\bline (?P<line>\d+)\b")
_EMPTY: Final = re.compile(r"; (?P<folder>/.*) is empty, as it is while its disk is not mounted$")
_VARIABLE: Final = re.compile(r"environment: (?P<variable>\w+): ")


def finding_from_error(node: ExaminedNode, refusal: Refused) -> Finding:
    """Convert an error to a finding, with a suggested command if one is known."""
    suggest_fix = _REMEDIES_BY_CODE.get(refusal.code)
    return Finding(
        refusal.code, refusal.detail, "" if suggest_fix is None else suggest_fix(node, refusal.detail)
    )


def _suggest_chmod(node: ExaminedNode, detail: str) -> str:
    match = _FILE.match(detail)
    return shell_command(["chmod", "600", match["file"]]) if match else ""


def _suggest_default(node: ExaminedNode, detail: str) -> str:
    """Suggest removing the invalid line or environment variable, so that the default applies."""
    if match := _VARIABLE.match(detail):
        return f"unset {match['variable']}"
    if match := _KEY.match(detail):
        return shell_command(["consilium", "node", "set", node.folder, f"{match['section']}.{match['key']}="])
    return _suggest_commenting_out(node, detail)


def _suggest_commenting_out(node: ExaminedNode, detail: str) -> str:
    match = _LINE.match(detail)
    return shell_command(["sed", "-i.bak", f"{match['line']}s/^/# /", match["file"]]) if match else ""


def _suggest_mount(node: ExaminedNode, detail: str) -> str:
    """Suggest mounting an empty folder's disk if fstab lists it."""
    match = _EMPTY.search(detail)
    mount_points = [
        line.split()[1:2] for line in node.machine.disks().splitlines() if not line.startswith("#")
    ]
    if match and [match["folder"]] in mount_points:
        return node.machine.as_root(shell_command(["mount", match["folder"]]))
    return ""


def _suggest_resync(node: ExaminedNode, detail: str) -> str:
    """Suggest a resync for a damaged chain or vote log.

    Other stores cannot be rebuilt, and an unmounted disk must be mounted.
    """
    if _EMPTY.search(detail):
        return _suggest_mount(node, detail)
    rebuildable_folders = [str(node.config.data_dir / name) for name in (CHAIN_FOLDER, PROMISE_FOLDER)]
    return (
        shell_command(["consilium", "node", "resync", node.folder])
        if detail.startswith(tuple(rebuildable_folders))
        else ""
    )


def _suggest_for_missing_store(node: ExaminedNode, detail: str) -> str:
    """Suggest a fix for a single lost store, or for stores that are in a different folder from the configured one."""
    if _EMPTY.search(detail) and (mount_command := _suggest_mount(node, detail)):
        return mount_command
    if {*FOLDERS} & {*names_in(node.config.data_dir)}:
        return _suggest_resync(node, detail.removeprefix("no store in "))
    for folder in sorted(path for path in node.config.folder.iterdir() if is_dir(path)):
        if {*FOLDERS} <= {*names_in(folder)}:
            return shell_command(["consilium", "node", "set", node.folder, f"node.data_dir={folder.name}"])
    return ""


def _suggest_migration(node: ExaminedNode, detail: str) -> str:
    return shell_command(["consilium", "node", "migrate", node.folder])


def _suggest_passphrase_source(node: ExaminedNode, detail: str) -> str:
    if PASSPHRASE_VARIABLE in detail:
        if not exists(node.config.folder / PASSPHRASE_FILE):
            return f"read -rs {PASSPHRASE_VARIABLE} && export {PASSPHRASE_VARIABLE}"
        return shell_command(
            ["consilium", "node", "set", node.folder, f"custodian.passphrase_file={PASSPHRASE_FILE}"]
        )
    return ""


def _suggest_running_as_owner(node: ExaminedNode, detail: str) -> str:
    """Suggest rerunning the doctor as the files' owner.

    If a file is inaccessible, use the owner of its nearest visible parent.
    """
    path = Path(detail.partition(": ")[0])
    while path != path.parent:
        with suppress(OSError):
            owner = node.machine.user_of(path)
            if owner != node.machine.user:
                return shell_command(
                    ["sudo", "-u", name_of(owner), program(SUDO_FOLDERS), "doctor", node.folder.absolute()]
                )
            return ""
        path = path.parent
    return ""


def _suggest_real_clock(node: ExaminedNode, detail: str) -> str:
    return f"unset {CLOCK_VARIABLE}"


_REMEDIES_BY_CODE: Final[Mapping[str, Callable[[ExaminedNode, str], str]]] = {
    "clock.malformed": _suggest_real_clock,
    "clock.other_network": _suggest_real_clock,
    "clock.real_network": _suggest_real_clock,
    "config.insecure_file": _suggest_chmod,
    "config.invalid_value": _suggest_default,
    "config.malformed": _suggest_commenting_out,
    "config.missing": _suggest_passphrase_source,
    "config.unknown_key": _suggest_default,
    "config.unreadable": _suggest_running_as_owner,
    "promise.corrupt": _suggest_resync,
    "promise.missing": _suggest_resync,
    "store.corrupt": _suggest_resync,
    "store.missing": _suggest_for_missing_store,
    "store.no_rights": _suggest_running_as_owner,
    "store.older_format": _suggest_migration,
}
