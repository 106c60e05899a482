"""A node's folder, as a command is given it."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

from consilium.config.loader import Config, load_config
from consilium.ledger.errors import Refused

CONFIG_FILE: Final = "consilium.toml"
CARD_FILE: Final = "card.json"
WALLET_FILE: Final = "institution.wallet"
PASSPHRASE_FILE: Final = "passphrase"
LOG_FILE: Final = "node.log"


def node_config(folder: Path) -> Config:
    """Its configuration. Raises Refused `config.*`, `cli.bad_value` for a file and for the folder of a cluster."""
    with suppress(PermissionError):  # whoever reads the configuration says so
        if folder.is_file():
            raise Refused("cli.bad_value", f"{folder} is a file; name the node's folder")
        if (folder / "node-0").is_dir() and not (folder / CONFIG_FILE).exists():
            raise Refused(
                "cli.bad_value", f"{folder} is a cluster; name one of its nodes, such as {folder / 'node-0'}"
            )
    return load_config(folder / CONFIG_FILE)


def wallet_path(config: Config) -> Path:
    """Where the wallet of a node's institution is."""
    return config.folder / (config.custodian.wallet_file or WALLET_FILE)


def require_node(folder: Path) -> None:
    """Raises Refused `cli.bad_value`, `config.missing` for what is no node's folder; one with a broken configuration,
    or without any, is a node's all the same."""
    try:
        node_config(folder)
    except Refused as refusal:
        is_lost = refusal.code == "config.missing" and not (folder / CARD_FILE).exists()
        if is_lost or refusal.code == "cli.bad_value":
            raise
