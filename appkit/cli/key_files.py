"""Files of new keys, which are on disk before the ledger hears of the keys: a crash must not lose one that speaks.

Where the ledger refuses the keys, their files go again, so that a command that is refused leaves nothing half done.
Where nobody can tell what became of them (no answer in time, Ctrl-C), the files stay, and the command says so.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from rich.markup import escape

from consilium.appkit.cli.output import Report
from consilium.client.session import RefusedByLedger
from consilium.client.user_files import SECRET_MODE, private_folder, write_new


@contextmanager
def unless_refused(report: Report, about: dict[str, Any]) -> Iterator[list[Path]]:
    """Stand around an act that registers new keys. It appends what it wrote, folders before what is in them; `about`
    names that in JSON, as the command's result does. Nothing that can be refused follows inside."""
    written: list[Path] = []
    try:
        yield written
    except RefusedByLedger:
        _remove(written)
        raise
    except BaseException:
        if written:
            report.stands(about)
            names = ", ".join(str(path) for path in written)
            report.errors.print(
                f"{escape(names)}: kept, because the ledger may have accepted the new key, or may do so yet"
            )
        raise


def write_secrets(folder: Path, contents: Mapping[str, bytes]) -> list[Path]:
    """Write new files, by name, into a folder for its owner alone, which is made unless it is there: all or none.

    Returns what is new. Raises Refused `cli.unwritable`.
    """
    made = [] if folder.exists() else [folder]
    try:
        private_folder(folder)
        for name, raw in contents.items():
            write_new(folder / name, raw, SECRET_MODE)
            made.append(folder / name)
    except BaseException:
        _remove(made)
        raise
    return made


def _remove(made: Sequence[Path]) -> None:
    for path in reversed(made):
        if path.is_dir():
            with suppress(OSError):  # somebody has put something else there
                path.rmdir()
        else:
            path.unlink(missing_ok=True)
