"""A folder of saved slips, with one small file for each, named after the first characters of its code.

A patient saves the full slip, which can sign. An institution saves only the read-only view. The file also holds the
outbox entry of an unconfirmed operation until it is resolved.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from consilium.appkit import read_bounded
from consilium.applications.prescription.client import Unfinished
from consilium.applications.prescription.errors import BAD_CODE
from consilium.applications.prescription.model import slip as slips
from consilium.applications.prescription.model.slip import View
from consilium.applications.prescription.workflows.status_text import Seen
from consilium.client import SECRET_MODE, Outcome, named_file, private_folder, write_over
from consilium.formats import secret_codes
from consilium.ledger.api import Refused, codec

SUFFIX: Final = ".slip"
FILE_BYTES_MAX: Final = 1024 * 1024
PHOTO_CHARS_MAX: Final = 100_000
KEPT_MAX: Final = 100_000

CALLED_GROUPS: Final = 2
"""How many groups of a code form a file name. One is enough to type, but could collide in a large pharmacy."""

_SHORT: Final = re.compile(r"[0-9A-Za-z]{4}(?:-[0-9A-Za-z]{4}){0,5}")
_ALIKE: Final = str.maketrans("OIL", "011")


class Kept(msgspec.Struct, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """The content of a slip's file. `number` is how many operations the slip had when it was last seen."""

    code: Annotated[str, msgspec.Meta(max_length=slips.CODE_TEXT_CHARS_MAX)]
    number: Annotated[int, msgspec.Meta(ge=0)] = 0
    seen: Seen | None = None
    unfinished: bytes | None = None

    def slip(self) -> View:
        """Return the slip, set to start look-ups at its last known name. Raises Refused `prescription.bad_code`."""
        found = slips.read(self.code)
        found.seen = self.number
        return found


class SlipFolder:
    """A folder of saved slips, which is created when the first one is saved."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._found: dict[View, Path] = {}

    def find(self, text: str) -> View:
        """Resolve a code, a link, a file that contains either, or the first characters of a saved slip.

        Raises Refused `prescription.bad_code`, `cli.ambiguous`, `config.*`.
        """
        try:
            slip = slips.read(text)
        except Refused as refusal:
            named = self._named(text)
            if named is None and _SHORT.fullmatch(text.strip()):
                raise BAD_CODE(
                    f"{refusal.detail}; and no slip in {self.path} starts with these characters"
                ) from None
            if named is None:
                raise refusal from None
            slip = _in_file(named)
            if named.parent == self.path:
                self._found[slip.view] = named
        _, kept = self._place(slip)
        slip.seen = max(slip.seen, kept.number if kept else 0)
        return slip

    def each(self) -> Iterator[tuple[str, Kept]]:
        """Yield every saved slip with its local name. Raises Refused `cli.bad_value` if a file is malformed."""
        for path in sorted(self.path.glob(f"*{SUFFIX}"))[:KEPT_MAX]:
            yield path.stem, _read(path)

    def seen(self, slip: View) -> Seen | None:
        """Return a slip's last saved summary, or None."""
        _, kept = self._place(slip)
        return None if kept is None else kept.seen

    def known(self, slip: View, time_s: float) -> int:
        """Return the slip's saved operation count as of `time_s`, or 0 if its file is missing or has changed since."""
        path, kept = self._place(slip)
        return 0 if kept is None or path.stat().st_mtime >= time_s else kept.number

    def unfinished(self, slip: View) -> Unfinished | None:
        """Return the slip's pending outbox entry, or None."""
        _, kept = self._place(slip)
        if kept is None or kept.unfinished is None:
            return None
        return codec.decode(kept.unfinished, Unfinished, FILE_BYTES_MAX)

    def keep(self, slip: View, seen: Seen | None = None, *, whole: bool = False) -> str:
        """Save a slip's summary and its view, or the full slip if `whole`. Return its local name."""
        path, kept = self._place(slip)
        code = slip.code if whole else slip.view.code
        if kept is None:
            return self._write(path, slip, Kept(code=code, seen=seen))
        if isinstance(slips.read(kept.code), slips.Slip):
            code = kept.code
        return self._write(path, slip, replace(kept, code=code, seen=seen or kept.seen))

    async def save(self, unfinished: Unfinished) -> None:
        """Store an outbox entry in its slip's file."""
        slip = unfinished.slip()
        path, kept = self._place(slip)
        kept = kept or Kept(code=slip.view.code)
        self._write(path, slip, replace(kept, unfinished=codec.encode(unfinished)))

    async def settle(self, unfinished: Unfinished, outcome: Outcome) -> None:
        """Remove an outbox entry. If its transaction had no effect, delete a file that holds nothing else."""
        slip = unfinished.slip()
        path, kept = self._place(slip)
        if kept is None or kept.unfinished != codec.encode(unfinished):
            return
        if outcome != "committed" and kept.seen is None and kept.code == slip.view.code:
            path.unlink()
        else:
            self._write(path, slip, replace(kept, unfinished=None))

    def _write(self, path: Path, slip: View, kept: Kept) -> str:
        private_folder(self.path)
        raw = msgspec.json.encode(replace(kept, number=slip.seen))
        write_over(path, msgspec.json.format(raw) + b"\n", SECRET_MODE)
        self._found[slip.view] = path
        return path.stem

    def _place(self, slip: View) -> tuple[Path, Kept | None]:
        """Return a slip's file path and content, using as many groups of its code as are needed for a unique name.

        An institution stores only the view, but names the file after the code on the patient's paper.
        """
        known = self._found.get(slip.view)
        if known is not None and known.exists():
            return known, _read(known)
        groups = slip.code.split("-")
        for count in range(CALLED_GROUPS, len(groups)):
            path = self.path / f"{'-'.join(groups[:count])}{SUFFIX}"
            if not path.exists():
                return path, None
            kept = _read(path)
            if kept.slip().view == slip.view:
                return path, kept
        raise Refused("cli.unwritable", f"{self.path}: every file name for this slip is taken")

    def _named(self, text: str) -> Path | None:
        """Return the file that `text` names, or the saved slip whose name starts with it."""
        given = named_file(text)
        if given is not None:
            return given
        if not _SHORT.fullmatch(text.strip()):
            return None
        letters = text.strip().upper().translate(_ALIKE)
        found = sorted(self.path.glob(f"{letters}*{SUFFIX}"))
        if len(found) > 1:
            raise Refused("cli.ambiguous", f"{text}: {', '.join(one.stem for one in found[:5])}")
        return found[0] if found else None


def _in_file(path: Path) -> View:
    """Read a slip from a saved slip file, or from any text that contains its code or link, such as OCR output."""
    if path.suffix == SUFFIX:
        return _read(path).slip()
    text = read_bounded(path, FILE_BYTES_MAX).decode("utf-8", "replace")[:PHOTO_CHARS_MAX]
    refusals = []
    for candidate in secret_codes.in_text(text):
        try:
            return slips.read(candidate)
        except Refused as refusal:
            refusals.append(refusal)
    if refusals:
        raise refusals[0]
    raise BAD_CODE(f"{path}: it contains no code")


def _read(path: Path) -> Kept:
    try:
        return msgspec.json.decode(read_bounded(path, FILE_BYTES_MAX), type=Kept)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Refused("cli.bad_value", f"{path}: {error}") from None
