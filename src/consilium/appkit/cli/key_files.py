"""Write new key files before their keys are registered on the ledger, so that a crash cannot lose an active key.

If the ledger rejects the keys, the files are deleted. If the outcome is unknown (a timeout or Ctrl-C), the files
are kept and the command reports that.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from rich.markup import escape

from consilium.appkit.cli.output import Report
from consilium.client.session import ApprovalNeeded, RefusedByLedger
from consilium.client.user_files import SECRET_MODE, private_folder, write_new
from consilium.client.wallet.key_choice import NO_ONLINE_KEY
from consilium.ledger.errors import Refused
from consilium.runtime.files import exists, is_dir


@contextmanager
def remove_if_rejected(report: Report, json_fields: dict[str, Any]) -> Iterator[list[Path]]:
    """Wrap an operation that registers new keys, and delete their files if the ledger rejects it.

    The caller appends each path it writes to the yielded list, folders before their contents. `json_fields` describes
    the files in the command's JSON output. Registration must be the last step in the block that can be rejected.
    """
    written_paths: list[Path] = []
    try:
        yield written_paths
    except BaseException as error:
        is_unsigned = isinstance(error, Refused) and error.code == NO_ONLINE_KEY
        if is_unsigned or (isinstance(error, RefusedByLedger) and not isinstance(error, ApprovalNeeded)):
            _remove(written_paths)
        elif written_paths:
            report.stands(json_fields)
            paths_text = ", ".join(str(path) for path in written_paths)
            report.errors.print(
                f"{escape(paths_text)}: kept, because the ledger may have accepted the new key, or may do so yet"
            )
        raise


def write_secrets(folder: Path, contents_by_name: Mapping[str, bytes]) -> list[Path]:
    """Write new secret files into an owner-only folder, creating it if needed. Either all files are written or none.

    Returns:
        The paths that were created.

    Raises:
        Refused: `cli.unwritable`.
    """
    created_paths = [] if exists(folder) else [folder]
    try:
        private_folder(folder)
        for name, content in contents_by_name.items():
            write_new(folder / name, content, SECRET_MODE)
            created_paths.append(folder / name)
    except BaseException:
        _remove(created_paths)
        raise
    return created_paths


def _remove(paths: Sequence[Path]) -> None:
    for path in reversed(paths):
        if is_dir(path):
            with suppress(OSError):  # the folder now holds other files
                path.rmdir()
        else:
            path.unlink(missing_ok=True)
