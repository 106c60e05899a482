"""Create the node's folder, and keep its card and configuration files equal to the member's file."""

from __future__ import annotations

import os
from typing import Any, Final

import msgspec

from consilium.cli.identity import protect
from consilium.cli.member.documents import invalid
from consilium.cli.member.member_file import Settings, is_path, stored_settings
from consilium.cli.member.record import RECORD_FOLDER, read_record
from consilium.cli.member.run import Run, listed
from consilium.cli.node.database import move_database
from consilium.cli.node.join import is_running
from consilium.config.addresses import ALL_INTERFACES, HOST_RPC_PORT, THIS_MACHINE
from consilium.config.editor import set_values
from consilium.config.layout import CARD_FILE, CONFIG_FILE, PASSPHRASE_FILE, WALLET_FILE
from consilium.config.loader import CONFIG_BYTES_MAX, toml_document, toml_of, variable_of
from consilium.config.sections import SECTIONS
from consilium.config.sections.values import host_and_port
from consilium.gateway.protocols.applications.settings import SETTINGS_FILE
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis import ceremony
from consilium.node.membership.invitations import joining_node
from consilium.node.membership.moves import note_former_address
from consilium.runtime import files
from consilium.runtime.edited_files import read_toml
from consilium.runtime.hardening import INSTITUTION_VARIABLE

SOURCE_SETTINGS: Final = frozenset(f"custodian.{key}" for key in protect.SOURCE_KEYS)
KEY_LOCATIONS: Final = frozenset({"node.key_file", "custodian.wallet_file", "rpc.token_file"})
DATA_LOCATIONS: Final = frozenset(
    {"node.data_dir", "node.genesis_file", "p2p.peers_file", "s3.bucket", "s3.prefix", "backup.key_file"}
)
"""A new value for one of these or of KEY_LOCATIONS would hide existing files, so `apply` refuses it."""
DATABASE_LOCATION: Final = ("database.url", "database.password_file")
OWN_STEPS: Final = frozenset({"backup.target", "p2p.peers"})
NEVER_RESET: Final = (
    *SOURCE_SETTINGS,
    *KEY_LOCATIONS,
    *DATA_LOCATIONS,
    *OWN_STEPS,
    *("node.role", "node.listeners", "p2p.host", "p2p.port", "s3."),
    *("rpc.host", "rpc.port", "rpc.require_token"),
    *DATABASE_LOCATION,
)
"""The beginnings of the settings that stay if the file omits them, because the node or its privacy needs them."""


def create_folder(run: Run) -> None:
    """Create the node's keys and card, and lock the folder against other runs."""
    folder, document = run.folder, run.member.document
    if not run.exists:
        if files.exists(folder / CONFIG_FILE) and not files.exists(folder / joining_node.STAGED_FOLDER):
            raise Refused("founding.folder_taken", f"{folder} has no {CARD_FILE}, so it is no member's node")
        run.change(
            f"Create the node of {document.name} in {folder}, with new keys and the card {folder / CARD_FILE}.",
            lambda: _make_keys(run),
        )
    elif (card := ceremony.read_card(folder / CARD_FILE)).name != document.name:
        raise invalid(run.member.file, "name", f"{folder} is the node of {card.name}")
    if not run.is_dry:
        (folder / RECORD_FOLDER).mkdir(mode=0o700, exist_ok=True)
        run.stack.enter_context(files.exclusive_folder_lock(folder / RECORD_FOLDER))
        run.record = read_record(folder) or run.record  # Another run may have held the lock.
        run.remember(file=os.path.abspath(run.member.file.path), preset=document.preset)


def _first_settings(run: Run) -> dict[str, Any]:
    """Return the settings with which a new folder begins."""
    member = run.member
    return {
        "node.name": member.document.name,
        "p2p.host": ALL_INTERFACES,
        "p2p.port": host_and_port(member.document.address)[1],
        "rpc.host": THIS_MACHINE,
        "rpc.port": member.settings.get("rpc", {}).get("port") or HOST_RPC_PORT,
        "rpc.require_token": True,
        "custodian.wallet_file": WALLET_FILE,
        "custodian.passphrase_file": "" if os.environ.get(INSTITUTION_VARIABLE) else PASSPHRASE_FILE,
    }


def _make_keys(run: Run) -> None:
    member, folder, settings = run.member, run.folder, _first_settings(run)
    endpoints = ceremony.NodeEndpoints(
        member.document.address,
        (settings["p2p.host"], settings["p2p.port"]),
        (settings["rpc.host"], settings["rpc.port"]),
    )
    secret = os.environ.get(INSTITUTION_VARIABLE)
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as error:
        raise Refused("founding.folder_taken", f"{folder}: {error.strerror}") from None

    def require_token(step: str) -> None:
        if (
            step == "keys"
        ):  # The folder is still staged, so a crash cannot leave a member without the setting.
            staged_config = folder / joining_node.STAGING_FOLDER / CONFIG_FILE
            set_values(staged_config, {"rpc.require_token": settings["rpc.require_token"]})

    with files.exclusive_folder_lock(folder):
        joining_node.make_keys(
            folder, member.document.name, endpoints, (secret, "") if secret else None, require_token
        )


def update_card(run: Run) -> None:
    """Sign the node's card again if its address has changed."""
    address = run.member.document.address
    if (
        run.member.config.node.is_remote
        or not run.exists
        or (card := ceremony.read_card(run.folder / CARD_FILE)).address == address
    ):
        return
    if run.wallet.signing.public != card.key:
        run.outcome.notes.append(
            f"The card has the address {card.address}, and its key was replaced. Ask the other members to put "
            f"{address} in their [p2p] peers."
        )
        return

    def renew() -> None:
        port = host_and_port(address)[1]
        if port != host_and_port(card.address)[1] and "port" not in run.member.settings.get("p2p", {}):
            set_values(run.folder / CONFIG_FILE, {"p2p.port": port})
        note_former_address(run.config, card.address)
        joining_node.renew_card(run.config, run.wallet, address)

    run.change(f"Change the address on the node's card from {card.address} to {address}.", renew)
    run.wait("restart", "Restart the node, which then tells the other members its new address.")


def update_settings(run: Run) -> None:
    """Change `consilium.toml`, and move the wallet's passphrase or the database if their settings differ."""
    stored = _flat(stored_settings(run.folder)) if run.exists else _first_settings(run)
    new_values = _new_values(run, stored)
    run.changed_parts.update(new_values)
    if new_values and run.has_joined and is_running(run.config):
        run.wait("restart", "Restart the node and its gateways, so that they use the new settings.")
    overridden_keys = [key for key in new_values if variable_of(*key.split(".")) in os.environ]
    if overridden_keys:
        run.outcome.notes.append(f"The environment overrides {listed(overridden_keys)}.")
    # A new URL for PostgreSQL names the same data, for example with a standby. A change of the kind moves the data.
    old_url = stored.get("database.url", "")
    moves_database = run.has_database and bool(new_values.get("database.url", old_url)) != bool(old_url)
    moves_database &= "database.url" not in overridden_keys
    moved_keys = {*SOURCE_SETTINGS, *(DATABASE_LOCATION if moves_database else ())}
    plain_values = {key: value for key, value in new_values.items() if key not in moved_keys}
    run.change(
        [_describe(key, value) for key, value in plain_values.items()],
        lambda: set_values(run.folder / CONFIG_FILE, plain_values),
    )
    run.database_settings = {
        key.partition(".")[2]: plain_values[key]
        for key in DATABASE_LOCATION
        if key in plain_values and key not in overridden_keys
    }
    if not SOURCE_SETTINGS.isdisjoint(new_values):
        _change_passphrase_source(run)
    if moves_database:
        run.change(
            f"Move the institution's data to {new_values['database.url'] or 'SQLite'}, and empty the old database.",
            lambda: move_database(run.config, run.member.config.database, lambda row_count: None),
        )


def _new_values(run: Run, stored: dict[str, Any]) -> dict[str, Any]:
    """Return the settings that must change. None resets one."""
    wanted = _flat(run.member.settings)
    new_values = {
        key: value
        for key, value in wanted.items()
        if key not in OWN_STEPS and not _is_same(run, key, value, stored.get(key, _default(key)))
    }
    for key in new_values:
        if key in KEY_LOCATIONS or (key in DATA_LOCATIONS and run.has_joined):
            raise invalid(run.member.file, key, "to change this, move the files and run `consilium node set`")
    for key, value in stored.items():
        is_extra = key not in wanted and not key.startswith(NEVER_RESET) and value != _default(key)
        if is_extra and run.may_remove(f"the setting {key}"):
            new_values[key] = None
    return new_values


def _change_passphrase_source(run: Run) -> None:
    section = run.member.config.custodian
    source = section.pkcs11_token or next(iter(section.passphrase_command), section.passphrase_file)
    run.change(
        f"Encrypt the wallet with the passphrase from {source or INSTITUTION_VARIABLE}.",
        lambda: protect.change_source(run.config, section),
    )


def update_applications(run: Run) -> None:
    """Change `applications.toml`, which a running gateway reads again by itself."""
    path, wanted = run.folder / SETTINGS_FILE, _flat(run.member.document.applications)
    stored = _flat(read_toml(path, CONFIG_BYTES_MAX).document) if files.exists(path) else {}
    sentences = [
        _describe(f"applications.{key}", value) for key, value in wanted.items() if stored.get(key) != value
    ]
    tables: Settings = {}
    for key, value in (stored | wanted).items():
        if key not in wanted and run.may_remove(f"the setting applications.{key}"):
            sentences.append(_describe(f"applications.{key}", None))
        else:
            application, _, name = key.partition(".")
            tables.setdefault(application, {})[name] = value
    run.changed_parts.update(["applications"] if sentences else [])
    run.change(sentences, lambda: files.write_atomically(path, toml_document(tables).lstrip().encode()))


def _flat(settings: Settings) -> dict[str, Any]:
    return {
        f"{section}.{key}": value
        for section, table in settings.items()
        if isinstance(table, dict)
        for key, value in table.items()
    }


def _default(setting: str) -> Any:
    section, _, key = setting.partition(".")
    return msgspec.to_builtins(getattr(SECTIONS[section](), key, None)) if section in SECTIONS else None


def _is_same(run: Run, setting: str, wanted_value: Any, stored_value: Any) -> bool:
    section, _, key = setting.partition(".")
    if is_path(section, key, wanted_value) and is_path(section, key, stored_value):
        return os.path.realpath(str(wanted_value)) == os.path.realpath(run.folder / str(stored_value))
    return bool(wanted_value == stored_value)


def _describe(setting: str, value: Any) -> str:
    if value is None:
        return f"Reset {setting} to its default."
    return f"Set {setting} to {toml_of(value)}."
