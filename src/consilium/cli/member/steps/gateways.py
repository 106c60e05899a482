"""Keep the folders of gateways on other machines equal to the node's settings and keys."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Final

from consilium.cli.gateway.folder import FILE_KEYS, NODE_KEYS, gateway_files, write_folder
from consilium.cli.member.documents import invalid
from consilium.cli.member.member_file import GatewayEntry, Settings, stored_settings
from consilium.cli.member.run import Run
from consilium.database.layout import ID_FILE
from consilium.runtime.files import exists

COPIED_PARTS: Final = (
    *("wallet", "applications"),
    *(f"{section}." for section in FILE_KEYS),
    *(f"node.{key}" for key in NODE_KEYS),
)


def update_gateways(run: Run) -> None:
    """Write each gateway's folder that is missing or out of date, as `consilium gateway init` does."""
    member = run.member
    for name, entry in member.document.gateways.items():
        if not (member.config.database.url and member.config.gateway.url):
            raise invalid(member.file, f"gateways.{name}", "a gateway needs [database] url and [gateway] url")
        folder = member.path(entry.folder)
        _require_own_folder(run, name, folder)
        if not run.has_joined or not exists(run.config.ports_path):
            run.wait("node", f"The folder of the gateway {name} needs the running node's addresses.")
        elif not _is_current(run, entry, folder):
            run.change(
                f"Write the folder {folder} for the gateway {name}.", partial(_write, run, entry, folder)
            )
            run.wait(
                "restart", f"Copy {folder} to the machine of the gateway {name}, and start it again there."
            )


def _require_own_folder(run: Run, name: str, folder: Path) -> None:
    """Refuse to write into a node's folder, or into one of another institution's gateways."""
    settings, id_file = stored_settings(folder), folder / ID_FILE
    is_node = folder.resolve() == run.folder or (settings and not settings.get("gateway", {}).get("node"))
    if is_node or (
        exists(id_file)
        and not (run.has_database and id_file.read_bytes() == (run.folder / ID_FILE).read_bytes())
    ):
        raise invalid(
            run.member.file, f"gateways.{name}.folder", f"{folder} belongs to a node or another member"
        )


def _files(run: Run, entry: GatewayEntry) -> tuple[Settings, dict[str, bytes]]:
    node_ca = run.member.path(entry.node_ca) if entry.node_ca else None
    return gateway_files(run.config, entry.node_url, node_ca)


def _is_current(run: Run, entry: GatewayEntry, folder: Path) -> bool:
    stored = {
        section: table for section, table in stored_settings(folder).items() if table and section != "p2p"
    }
    if not stored or (run.is_dry and any(part.startswith(COPIED_PARTS) for part in run.changed_parts)):
        return False
    settings, contents_by_name = _files(run, entry)
    return stored == {section: table for section, table in settings.items() if table} and all(
        exists(folder / name) and (folder / name).read_bytes() == content
        for name, content in contents_by_name.items()
    )


def _write(run: Run, entry: GatewayEntry, folder: Path) -> None:
    write_folder(folder, run.config, *_files(run, entry))
