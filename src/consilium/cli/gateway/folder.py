"""`consilium gateway init`: create the folder of a gateway that runs on a different machine from its node."""

from __future__ import annotations

import re
import shutil
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec

from consilium.appkit.cli import options
from consilium.appkit.cli.output import Answer, example
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.runner import reported
from consilium.cli.context.nodes import node_config
from consilium.cli.gateway.database import database_of
from consilium.config import portal_address
from consilium.config.layout import CARD_FILE, CONFIG_FILE, WALLET_FILE, wallet_path
from consilium.config.loader import Config, write_config
from consilium.config.sections import TABLE_LISTS
from consilium.config.sections.node import NodeSection, RpcSection
from consilium.database import wallet_folder
from consilium.database.layout import ID_FILE
from consilium.gateway.protocols.applications.settings import SETTINGS_FILE, ApplicationSettings
from consilium.ledger.errors import Refused
from consilium.runtime import disk_errors, files

EPILOG: Final = example(
    "consilium gateway init gateway --node /var/lib/consilium/node --node-url https://node.st-anna.example:7200"
)
FILE_BYTES_MAX: Final = 64 * 1024 * 1024
WALLETS_FOLDER: Final = "patients"
NODE_CA_FILE: Final = "node-ca.pem"
NODE_URL_PATTERN: Final = "https?://[^/]+/?"
FILE_KEYS: Final = {
    "database": ("password_file",),
    "custodian": ("passphrase_file", "pkcs11_pin_file"),
    "patients": (),
    "intake": ("classification_file",),
    "gateway": ("tls_certificate", "tls_key", "mllp_clients"),
    "login": ("client_secret",),
    "telemetry": ("audit_ca_file", "audit_certificate", "audit_key"),
    "outbound": ("proxy_password_file", "ca_file"),
    "log": (),
}
"""The configuration sections that a gateway reads, each with its keys that name a file."""
NODE_KEYS: Final = ("strict", "require_hybrid_calls", "require_hybrid_tls", "time_zone")
"""The keys of `[node]` that apply to a gateway too, in addition to `name`."""


@reported
def init(
    folder: Annotated[Path, argument("FOLDER", "The gateway's folder, which must not exist yet.")],
    node: options.NodeFolder,
    node_url: Annotated[
        str, option("--node-url URL", "The node's RPC address, as the gateway's machine reaches it.")
    ],
    node_ca: Annotated[
        Path | None,
        option(
            "--node-ca FILE", "The PEM certificates that verify the node, if no public CA has signed its own."
        ),
    ] = None,
) -> Answer:
    """Create a folder from which gateways can serve the node's institution on other machines.

    The folder has the node's gateway settings, RPC token, genesis and institution wallet, but no node key and no chain.
    Protect it like the node's folder. The institution must use PostgreSQL.
    """
    config = node_config(node)
    settings, contents_by_name = gateway_files(config, node_url, node_ca)
    if files.exists(folder):
        raise Refused("cli.bad_value", f"{folder} exists; name a new folder")
    with ExitStack() as on_failure:
        on_failure.callback(shutil.rmtree, folder, ignore_errors=True)
        write_folder(folder, config, settings, contents_by_name)
        on_failure.pop_all()
    return Answer(
        {"folder": str(folder), "node": node_url, "url": config.gateway.url},
        f"Created {folder}. Copy it to each gateway's machine, and run `consilium gateway start` on the copy.",
    )


def gateway_files(
    config: Config, node_url: str, node_ca: Path | None
) -> tuple[dict[str, dict[str, Any]], dict[str, bytes]]:
    """Return the settings of a node's separate gateway, and the contents of its other files by name."""
    _require_shareable(config)
    if not re.fullmatch(NODE_URL_PATTERN, node_url):
        raise Refused(
            "cli.bad_value", f"--node-url {node_url}: expected an address such as https://node.example:7200"
        )
    settings = {name: _changed_keys(getattr(config, name)) for name in FILE_KEYS}
    settings["node"] = {"name": config.node.name}
    settings["node"] |= {key: value for key, value in _changed_keys(config.node).items() if key in NODE_KEYS}
    if config.outbound.proxy_user:  # The password's file is needed even if it has the default name.
        settings["outbound"]["proxy_password_file"] = config.outbound.proxy_password_file
    settings["custodian"]["wallet_file"] = WALLET_FILE
    settings["gateway"] |= {"node": node_url, "portal_urls": list(portal_address.addresses(config))}
    database_of(config.folder).close()  # This checks the connection, and records the database's id.
    sources_by_name = _copied_files(config, settings)
    if node_ca is not None:
        settings["gateway"]["node_ca_file"], sources_by_name[NODE_CA_FILE] = NODE_CA_FILE, node_ca
    contents_by_name = {
        name: files.read_bounded(source, FILE_BYTES_MAX) for name, source in sources_by_name.items()
    }
    return settings, contents_by_name


def write_folder(
    folder: Path, config: Config, settings: dict[str, dict[str, Any]], contents_by_name: dict[str, bytes]
) -> None:
    """Write the result of `gateway_files` to a new or existing folder. Its configuration is replaced last."""
    with disk_errors.translate_disk_errors(folder):
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        if config.intake.patients_folder:
            (folder / WALLETS_FOLDER).mkdir(mode=0o700, exist_ok=True)
        for name, content in contents_by_name.items():
            (folder / name).parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            files.write_atomically(folder / name, content, files.SECRET_MODE)
        new_config_path = folder / f".{CONFIG_FILE}.new"
        new_config_path.unlink(missing_ok=True)
        write_config(new_config_path, settings, config.p2p.peers)
        new_config_path.replace(folder / CONFIG_FILE)


def _require_shareable(config: Config) -> None:
    if config.gateway.node:
        raise Refused("cli.bad_value", f"{config.folder} is a gateway's folder; name the node's folder")
    if config.node.is_remote:
        raise Refused("remote.unsupported", "a remote member has one gateway, which runs from its own folder")
    if not config.database.url:
        raise Refused(
            "config.invalid_value",
            "[database] url: gateways on other machines need PostgreSQL. Migrate with `consilium database copy`",
        )
    if not config.gateway.url:
        raise Refused(
            "config.invalid_value",
            "[gateway] url: set the load balancer's address, such as https://fhir.st-anna.example/fhir",
        )
    if not files.exists(config.ports_path):
        raise Refused(
            "rpc.unreachable", "start the node first, because the gateway needs its portal's address"
        )


def _changed_keys(section: msgspec.Struct) -> dict[str, Any]:
    """Return the keys of a section that differ from their defaults, with the values that a TOML file would have."""
    defaults = msgspec.structs.asdict(type(section)())
    changed_values = {
        key: value for key, value in msgspec.structs.asdict(section).items() if value != defaults[key]
    }
    return changed_values | {
        key: [_changed_keys(table) for table in changed_values[key]]
        for key in TABLE_LISTS & changed_values.keys()
    }


def _optional_names(node_folder: Path) -> list[str]:
    """Return the relative paths of the files that a gateway reads from its folder if they exist.

    A file that the applications' settings name outside the folder must have the same path on the gateway's machine.
    """
    from consilium.appkit import plugins
    from consilium.gateway.workflows.care_plans import library
    from consilium.gateway.workflows.oversight.routes import with_built_in

    paths = [Path(CARD_FILE), Path(SETTINGS_FILE)]
    paths += [
        Path(library.FOLDER, path.name) for path in files.paths_in(node_folder / library.FOLDER, "*.json")
    ]
    if files.exists(node_folder / SETTINGS_FILE):
        with suppress(Refused):  # The gateway reports invalid settings, and does not start with them.
            paths += map(Path, ApplicationSettings(node_folder, with_built_in(plugins.routes())).file_names())
    return [str(path) for path in paths if not path.is_absolute() and ".." not in path.parts]


def _copied_files(config: Config, settings: dict[str, dict[str, Any]]) -> dict[str, Path]:
    """Map the names of the gateway's files to their sources, and point the settings at those names."""
    sources_by_name = {
        NodeSection().genesis_file: config.genesis_path,
        RpcSection().token_file: config.token_path,
        WALLET_FILE: wallet_path(config),
        ID_FILE: config.folder / ID_FILE,
    }
    for name in _optional_names(config.folder):
        if files.is_file(config.folder / name):
            sources_by_name[name] = config.folder / name
    for section, keys in FILE_KEYS.items():
        for key in keys:
            if source := settings[section].get(key):
                settings[section][key] = name = f"{section}.{key}"
                sources_by_name[name] = config.folder / source
    if (wallets_folder := wallet_folder.folder_of(config)) is not None:
        wallet_folder.create_folder(config)
        settings["intake"]["patients_folder"] = WALLETS_FOLDER
        if files.exists(passphrase_path := wallets_folder / wallet_folder.PASSPHRASE_FILE):
            sources_by_name[f"{WALLETS_FOLDER}/{passphrase_path.name}"] = passphrase_path
    return sources_by_name
