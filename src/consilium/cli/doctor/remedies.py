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

from consilium.cli.doctor.examined import Examined
from consilium.cli.doctor.finding import Finding
from consilium.cli.doctor.machine import SUDO_FOLDERS, name_of, program, shell_command
from consilium.config.layout import PASSPHRASE_FILE
from consilium.ledger.errors import Refused
from consilium.node.app.startup import PASSPHRASE_VARIABLE
from consilium.node.stores.disk import CHAIN_FOLDER, FOLDERS, PROMISE_FOLDER
from consilium.runtime.clock import CLOCK_VARIABLE
from consilium.runtime.files import names_in

_FILE: Final = re.compile(r"(?P<file>/.*?): ")
_KEY: Final = re.compile(r"/.*?: line \d+: \[(?P<section>\w+)\] (?P<key>\w+)")
_LINE: Final = re.compile(r"(?P<file>/.*?): .*\bline (?P<line>\d+)\b")
_EMPTY: Final = re.compile(r"; (?P<folder>/.*) is empty, as it is while its disk is not mounted$")
_VARIABLE: Final = re.compile(r"environment: (?P<variable>\w+): ")


def finding_from_error(node: Examined, refusal: Refused) -> Finding:
    """Convert an error to a finding, with a suggested command if one is known."""
    mend = _BY_CODE.get(refusal.code)
    return Finding(refusal.code, refusal.detail, "" if mend is None else mend(node, refusal.detail))


def _private(node: Examined, detail: str) -> str:
    told = _FILE.match(detail)
    return shell_command(["chmod", "600", told["file"]]) if told else ""


def _default(node: Examined, detail: str) -> str:
    """Suggest removing the invalid line or environment variable, so that the default applies."""
    if told := _VARIABLE.match(detail):
        return f"unset {told['variable']}"
    if told := _KEY.match(detail):
        return shell_command(["consilium", "node", "set", node.folder, f"{told['section']}.{told['key']}="])
    return _without_line(node, detail)


def _without_line(node: Examined, detail: str) -> str:
    told = _LINE.match(detail)
    return shell_command(["sed", "-i.bak", f"{told['line']}s/^/# /", told["file"]]) if told else ""


def _mount(node: Examined, detail: str) -> str:
    """Suggest mounting an empty folder's disk if fstab lists it."""
    told = _EMPTY.search(detail)
    listed = [line.split()[1:2] for line in node.machine.disks().splitlines() if not line.startswith("#")]
    if told and [told["folder"]] in listed:
        return node.machine.as_root(shell_command(["mount", told["folder"]]))
    return ""


def _resync(node: Examined, detail: str) -> str:
    """Suggest a resync for a damaged chain or vote log.

    Other stores cannot be rebuilt, and an unmounted disk must be mounted.
    """
    if _EMPTY.search(detail):
        return _mount(node, detail)
    own = [str(node.config.data_dir / name) for name in (CHAIN_FOLDER, PROMISE_FOLDER)]
    return (
        shell_command(["consilium", "node", "resync", node.folder]) if detail.startswith(tuple(own)) else ""
    )


def _elsewhere(node: Examined, detail: str) -> str:
    """Suggest a fix for a single lost store, or for stores that are in a different folder from the configured one."""
    if _EMPTY.search(detail) and (mend := _mount(node, detail)):
        return mend
    if {*FOLDERS} & {*names_in(node.config.data_dir)}:
        return _resync(node, detail.removeprefix("no store in "))
    for folder in sorted(path for path in node.config.folder.iterdir() if path.is_dir()):
        if {*FOLDERS} <= {*names_in(folder)}:
            return shell_command(["consilium", "node", "set", node.folder, f"node.data_dir={folder.name}"])
    return ""


def _migrate(node: Examined, detail: str) -> str:
    return shell_command(["consilium", "node", "migrate", node.folder])


def _missing(node: Examined, detail: str) -> str:
    if PASSPHRASE_VARIABLE in detail:
        if not (node.config.folder / PASSPHRASE_FILE).exists():
            return f"read -rs {PASSPHRASE_VARIABLE} && export {PASSPHRASE_VARIABLE}"
        return shell_command(
            ["consilium", "node", "set", node.folder, f"custodian.passphrase_file={PASSPHRASE_FILE}"]
        )
    return ""


def _as_owner(node: Examined, detail: str) -> str:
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


def _real_time(node: Examined, detail: str) -> str:
    return f"unset {CLOCK_VARIABLE}"


_BY_CODE: Final[Mapping[str, Callable[[Examined, str], str]]] = {
    "clock.malformed": _real_time,
    "clock.other_network": _real_time,
    "clock.real_network": _real_time,
    "config.insecure_file": _private,
    "config.invalid_value": _default,
    "config.malformed": _without_line,
    "config.missing": _missing,
    "config.unknown_key": _default,
    "config.unreadable": _as_owner,
    "promise.corrupt": _resync,
    "promise.missing": _resync,
    "store.corrupt": _resync,
    "store.missing": _elsewhere,
    "store.no_rights": _as_owner,
    "store.older_format": _migrate,
}
