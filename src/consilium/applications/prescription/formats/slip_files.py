"""A private folder of saved slips, with one small file for each, named after the first characters of its code."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Final, NamedTuple

import msgspec

from consilium.appkit import exists, paths_in, read_bounded
from consilium.applications.prescription.model import slip as slips
from consilium.applications.prescription.model.last_seen import Seen
from consilium.applications.prescription.model.slip import View
from consilium.client import SECRET_MODE, private_folder, write_over
from consilium.ledger.api import Refused

FOLDER: Final = "slips"
SUFFIX: Final = ".slip"
FILE_BYTES_MAX: Final = 1024 * 1024
SLIPS_MAX: Final = 100_000

NAME_GROUPS: Final = 2
"""The number of a code's character groups that form a local name. A user may type just one, but one alone could collide
in a large pharmacy.
"""


class SavedSlip(msgspec.Struct, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """The saved form of a slip. `number` is how many operations the slip had when it was last seen."""

    code: Annotated[str, msgspec.Meta(max_length=slips.CODE_TEXT_CHARS_MAX)]
    number: Annotated[int, msgspec.Meta(ge=0)] = 0
    seen: Seen | None = None
    unfinished: bytes | None = None

    def slip(self) -> View:
        """Return the prescription token, set so that ledger look-ups start at its last known state key. Raises Refused
        `prescription.bad_code`.
        """
        slip = slips.read(self.code)
        slip.seen = self.number
        return slip

    @property
    def holder(self) -> str | None:
        """The hexadecimal id of the pharmacy that had claimed the slip when it was last seen, or None."""
        return self.seen.pharmacy if self.seen is not None and self.seen.state == "claimed" else None


class Saved(NamedTuple):
    """A saved slip with its local name, and the time of its last change in Unix seconds."""

    name: str
    stored_slip: SavedSlip
    changed_s: float


class SlipFiles:
    """A folder of slips, which is created when the first one is saved. It implements `slip_store.SlipRecords`.

    All methods raise Refused `cli.bad_value` if a file is malformed.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._paths_by_view: dict[View, Path] = {}

    def get(self, slip: View) -> Saved | None:
        """Return a saved slip, or None."""
        path = self._path_of(slip)
        return read_saved(path) if exists(path) else None

    def put(self, slip: View, stored_slip: SavedSlip, patient: bytes | None = None) -> str:
        """Save a slip, and return its local name."""
        path = self._path_of(slip)
        private_folder(self._path)
        write_over(path, msgspec.json.format(msgspec.json.encode(stored_slip)) + b"\n", SECRET_MODE)
        self._paths_by_view[slip.view] = path
        return path.stem

    def account_of(self, slip: View) -> bytes | None:
        """Return None, because a file does not store the patient's id."""
        return None

    def delete(self, slip: View) -> None:
        """Delete a saved slip."""
        self._path_of(slip).unlink()

    def starting_with(self, name_prefix: str) -> list[tuple[str, SavedSlip]]:
        """Return the slips whose local names start with `name_prefix`."""
        paths = paths_in(self._path, f"{name_prefix}*{SUFFIX}")[:SLIPS_MAX]
        named_slips = [(path.stem, read_saved(path).stored_slip) for path in paths]
        self._paths_by_view.update(
            (stored_slip.slip().view, path) for path, (_, stored_slip) in zip(paths, named_slips, strict=True)
        )
        return named_slips

    def all_slips(self) -> list[tuple[str, SavedSlip]]:
        """Return every saved slip, sorted by local name."""
        return self.starting_with("")

    def held_by(self, pharmacy: str) -> list[SavedSlip]:
        """Return the slips that a pharmacy has claimed."""
        return [stored_slip for _, stored_slip in self.all_slips() if stored_slip.holder == pharmacy]

    def filled_for(self, patient: str) -> list[SavedSlip]:
        """Return all slips that have a refill date. `patient` is ignored, because a folder has no index of patients."""
        return [
            stored_slip
            for _, stored_slip in self.all_slips()
            if stored_slip.seen is not None and stored_slip.seen.refill_ms
        ]

    def _path_of(self, slip: View) -> Path:
        """Return the path of a slip's file. A file that holds only the read-only view may be named after the full
        slip's code.
        """
        cached_path = self._paths_by_view.get(slip.view)
        if cached_path is not None and exists(cached_path):
            return cached_path
        for name in local_names(slip):
            path = self._path / f"{name}{SUFFIX}"
            if not exists(path) or read_saved(path).stored_slip.slip().view == slip.view:
                return path
        raise Refused("cli.unwritable", f"{self._path}: every file name for this slip is taken")


def local_names(slip: View) -> list[str]:
    """Return the prefixes of a slip's code that can serve as its local name, shortest first."""
    groups = slip.code.split("-")
    return ["-".join(groups[:count]) for count in range(NAME_GROUPS, len(groups))]


def read_saved(path: Path) -> Saved:
    """Read a slip's file. Raises Refused `cli.bad_value` or `config.*`."""
    try:
        stored_slip = msgspec.json.decode(read_bounded(path, FILE_BYTES_MAX), type=SavedSlip)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Refused("cli.bad_value", f"{path}: {error}") from None
    return Saved(path.stem, stored_slip, path.stat().st_mtime)
