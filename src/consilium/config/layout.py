"""The file names in a node's folder, and validation of a folder that a command is given."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

from consilium.config.loader import Config, load_config
from consilium.ledger.errors import Refused
from consilium.runtime.files import exists, is_dir, is_file

REFUSE_OUTDATED_FILE: Final = "refuse-outdated-clients"
"""An empty file that acts as a setting, because earlier packages reject a configuration with a new key (ADR 6)."""
CONFIG_FILE: Final = "consilium.toml"
CARD_FILE: Final = "card.json"
WALLET_FILE: Final = "institution.wallet"
PASSPHRASE_FILE: Final = "passphrase"
PIN_REFUSED_FILE: Final = "pin-refused"
"""An empty file that stops all logins to the PKCS#11 token, until the operator deletes it."""
LOG_FILE: Final = "node.log"
DEMO_NETWORK: Final = "consilium demo"
"""The name in the genesis of the network that `consilium demo` creates. Only this network has one-click logins."""


def node_config(folder: Path) -> Config:
    """Load the configuration in a node's folder.

    Raises:
        Refused: `config.*`, or `cli.bad_value` if the path is a file or a cluster's folder.
    """
    with suppress(PermissionError):  # `load_config` reports this error
        if is_file(folder):
            raise Refused("cli.bad_value", f"{folder} is a file; name the node's folder")
        if is_dir(folder / "node-0") and not exists(folder / CONFIG_FILE):
            raise Refused(
                "cli.bad_value", f"{folder} is a cluster; name one of its nodes, such as {folder / 'node-0'}"
            )
    return load_config(folder / CONFIG_FILE)


def wallet_path(config: Config) -> Path:
    """Return the path of the wallet of a node's institution."""
    return config.folder / (config.custodian.wallet_file or WALLET_FILE)


def require_node(folder: Path) -> None:
    """Check that a folder belongs to a node. Its configuration may be broken, or missing if it has a founding card.

    Raises:
        Refused: `cli.bad_value` or `config.missing`.
    """
    try:
        node_config(folder)
    except Refused as refusal:
        is_lost = refusal.code == "config.missing" and not exists(folder / CARD_FILE)
        if is_lost or refusal.code == "cli.bad_value":
            raise
