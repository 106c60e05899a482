"""Load the institution's extension of the classification table from its configured file."""

from __future__ import annotations

from typing import Final

from consilium.config.loader import Config
from consilium.ingest.classification.table import TABLE_BYTES_MAX, Table, extended_table, network_table
from consilium.ledger.errors import Refused
from consilium.runtime.edited_files import read_edited

KEY: Final = "intake.classification_file"


def network_table_of(config: Config | None) -> Table:
    """Return the network's table without extensions. It screens letters if the institution does."""
    return network_table().with_screening(config is not None and config.intake.screen_letters)


def table_of(config: Config | None) -> Table:
    """Return the network's classification table, with the institution's extension if one is configured.

    Raises:
        Refused: `classification.bad_table`, naming the file and the position of the error.
    """
    file_name = "" if config is None else config.intake.classification_file
    if config is None or not file_name:
        return network_table_of(config)
    path = config.folder / file_name
    try:
        return extended_table(read_edited(path, TABLE_BYTES_MAX)).with_screening(config.intake.screen_letters)
    except Refused as refusal:
        problem = refusal.detail.removeprefix(f"{path}: ")
        remedy = f"Correct the file, or remove {KEY} from the configuration"
        raise Refused("classification.bad_table", f"{path}: {problem}. {remedy}") from None
