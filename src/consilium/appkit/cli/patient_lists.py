"""Read a list of patient ids from a file or from a folder of wallets."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from consilium.appkit.cli.inputs import passphrase
from consilium.appkit.cli.managed_wallets import open_managed_wallets
from consilium.client.user_files import read_given
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.database.wallet_folder import institution_of
from consilium.ledger.errors import Refused
from consilium.runtime.encodings import as_utf8
from consilium.runtime.files import is_dir, is_file

LIST_BYTES_MAX: Final = 64 * 1024 * 1024


def patients_in(path: Path) -> list[bytes]:
    """Return the distinct patient ids in a file (one per line), or in a folder of managed wallets.

    Raises:
        Refused: `cli.*` if the file is unreadable or contains an invalid id, or `database.*`.
    """
    if not is_file(path) and (config := institution_of(path)) is not None:
        return sorted(open_managed_wallets(config, passphrase).accounts())
    if is_dir(path):
        id_texts = sorted({file.name[: 2 * ID_BYTES] for file in path.iterdir()})
    else:
        id_texts = as_utf8(read_given(path, LIST_BYTES_MAX)).decode(errors="replace").split()
    patients = []
    for id_text in id_texts:
        try:
            patients.append(bytes.fromhex(id_text))
        except ValueError:
            if not is_dir(path):
                raise Refused("cli.bad_value", f"{id_text[:100]!r} in {path} is not a patient id") from None
    return [patient for patient in dict.fromkeys(patients) if len(patient) == ID_BYTES]
