"""Parse the arguments of the `consilium register` commands: trials, files and draft registrations."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import date
from pathlib import Path
from typing import Any, Final

import msgspec

from consilium.applications.register import contract
from consilium.applications.register.client.queries import Source, TrialHistory, find
from consilium.applications.register.model import dates, facts, registration
from consilium.applications.register.model.facts import Step
from consilium.applications.register.model.registration import Registration
from consilium.applications.register.model.registry_numbers import number_of
from consilium.client import read_given
from consilium.contracts.api import DOCUMENT_BYTES_MAX, MediaType
from consilium.ledger.api import Refused

MEDIA_TYPES: Final[dict[str, MediaType]] = {
    ".csv": "text/csv",
    ".json": "application/json",
    ".md": "text/markdown",
    ".pdf": "application/pdf",
    ".txt": "text/plain",
}
"""The media type for each file extension."""
STATUS: Final = "statusModule"


async def trials(source: Source, text: str) -> list[TrialHistory]:
    """Return the trials that match a number, an id prefix or words. Raises `register.unknown` if there are none."""
    found = await find(source, text)
    if not found:
        raise contract.UNKNOWN(repr(text[:100]))
    return found


async def trial(source: Source, text: str, owner: bytes | None = None) -> TrialHistory:
    """Return the single trial that the text refers to.

    Among several matches, prefer those of `owner`. Among one institution's, prefer the trial whose first number
    matches. Never choose between other institutions, because any of them can register under any number.

    Raises:
        Refused: `register.unknown` or `cli.ambiguous`.
    """
    found = await trials(source, text)
    found = [one for one in found if one.trial.owner == owner] or found
    if len({one.trial.owner for one in found}) == 1:
        found = [one for one in found if one.trial.numbers[:1] == [number_of(text)]] or found
    if len(found) > 1:
        named = ", ".join(one.id.hex() for one in found[:5])
        raise Refused("cli.ambiguous", f"{text[:100]!r} matches {len(found)} trials: {named}")
    return found[0]


def paper(path: Path) -> tuple[bytes, MediaType]:
    """Read a document and determine its media type. Raises `cli.bad_value` or `cli.unreadable`."""
    media_type = MEDIA_TYPES.get(path.suffix.lower())
    if media_type is None:
        raise Refused("cli.bad_value", f"{path}: the file name must end in one of {', '.join(MEDIA_TYPES)}")
    return read_given(path, DOCUMENT_BYTES_MAX), media_type


def draft(base: Registration | None, answers: Mapping[str, Any], today: date) -> Registration:
    """Build a registration dated today from values keyed by field path, with defaults from `base`.

    Raises:
        Refused: `register.bad_member`.
    """
    value: dict[str, Any] = msgspec.to_builtins(base or Registration())
    said = {path: answer for path, answer in answers.items() if answer not in (None, [], ())}
    if base is None:
        said.setdefault(f"{STATUS}.overallStatus", "NOT_YET_RECRUITING")
    for path, answer in {**said, f"{STATUS}.lastUpdateSubmitDate": today.isoformat()}.items():
        *parents, last = path.split(".")
        place = value.setdefault("protocolSection", {})
        for parent in parents:
            place = place.setdefault(parent, {})
        place[last] = answer
    return registration.build_registration(value)


def outcomes(texts: Sequence[str]) -> list[dict[str, str]]:
    """Parse outcomes of the form `measure; time frame`."""
    parts = [one.partition(";") for one in texts]
    return [{"measure": measure.strip(), "timeFrame": when.strip()} for measure, _, when in parts]


def expected(text: str | None, today: date) -> dict[str, str] | None:
    """Build a date structure for a day or month, marked as estimated unless it has passed."""
    if text is None:
        return None
    meant = dates.span(text)
    kind = registration.ESTIMATED if meant is None or meant.last > today else registration.ACTUAL
    return {"date": text, "type": kind}


def steps(known: TrialHistory, first: int | None, last: int | None) -> Sequence[Step]:
    """Return the changes in each version, or between two given versions. Raises `register.unknown`."""
    found = known.facts
    if found is None:
        raise contract.UNKNOWN("the trial has no readable registration")
    if first is None and last is None:
        return found.steps
    heard = {one.version: one for one in known.heard}
    before, after = first or known.heard[0].version, last or found.current
    missing = next((one for one in (before, after) if one not in heard), None)
    if missing is not None:
        raise contract.UNKNOWN(f"version {missing} is not a readable registration")
    return [facts.step(heard[before], heard[after])]
