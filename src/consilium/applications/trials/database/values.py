"""The values that a site's log holds. This module imports no database library."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Final

import msgspec

FOLDER: Final = "trials"
SUFFIX: Final = ".book"
"""A trial's default log has the path `FOLDER/<trial's id>SUFFIX`, where an earlier release kept a file."""
NAME_CHARS_MAX: Final = 200


def default_path(trial_id: bytes) -> Path:
    """Return the path of a trial's default log."""
    return Path(FOLDER, f"{trial_id.hex()}{SUFFIX}")


class Person(msgspec.Struct, frozen=True, kw_only=True):
    """The site's name for a participant. `of_age_ms` is when a minor, for whom a parent signed, comes of age.

    `patient` is their account on the ledger, if the site has linked it.
    """

    participant: bytes
    name: Annotated[str, msgspec.Meta(min_length=1, max_length=NAME_CHARS_MAX)]
    of_age_ms: int | None = None
    patient: bytes | None = None


class Batch(msgspec.Struct, frozen=True):
    """An encrypted batch and the number of entries up to its end, saved so that a retry submits the same bytes."""

    number: int
    entries: int
    sealed: bytes


class SavedInvitation(msgspec.Struct, frozen=True):
    """An invitation and its recipients, saved before it is sent so that no patient is invited twice."""

    invitation: bytes
    call: bytes
    sealed: bytes
    people: list[bytes]
