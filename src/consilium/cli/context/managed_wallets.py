"""Open the wallets that an institution manages for its patients, by account id."""

from __future__ import annotations

import re
from pathlib import Path

from consilium.appkit.cli.inputs import find_wallet, open_wallet
from consilium.appkit.cli.managed_wallets import managing_institution
from consilium.cli.context.nodes import node_config, wallet_of
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused
from consilium.runtime.files import exists


def open_managed_wallet(node: str, path: Path, passphrase_file: Path | None) -> Wallet:
    """Open a wallet, given either its file name or a path such as `patients/5b0c…`.

    The second form is the folder of `records import --patients` followed by an account id. For wallets that release
    0.1.0 created, only the node's journal maps the account to the file. Raises the same errors as `open_wallet`.
    """
    is_account = re.fullmatch(r"[0-9a-f]{32}", path.name) is not None
    if not is_account or "://" in node or managing_institution(path) or exists(find_wallet(path)):
        return open_wallet(path, passphrase_file)
    # The FHIR models take a second to import, so import them only when they are needed.
    from consilium.database import open_database
    from consilium.ingest.intake import wallet_path
    from consilium.ingest.matching.journal import IntakeJournal

    config = node_config(Path(node))
    with open_database(config, wallet_of(config)) as database:
        person = IntakeJournal(database).person(bytes.fromhex(path.name))
    wallet_file = None if person is None else wallet_path(path.parent, person)
    if wallet_file is None or not exists(wallet_file):
        raise Refused("wallet.missing", f"{path.parent} has no wallet for account {path.name}")
    return open_wallet(wallet_file, passphrase_file)
