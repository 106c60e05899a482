"""What people type: which trial they mean, which file, and a registration from a few answers."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import date
from pathlib import Path
from typing import Any, Final

import msgspec

from consilium.applications.register import contract
from consilium.applications.register.model import dates, facts, registration
from consilium.applications.register.model.facts import Step
from consilium.applications.register.model.registration import Registration
from consilium.applications.register.model.registry_numbers import number_of
from consilium.applications.register.operations.queries import Known, Source, find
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
"""By the ending of a file's name."""
STATUS: Final = "statusModule"


async def trials(source: Source, text: str) -> list[Known]:
    """All that a number, the first digits of an id, or words mean. Raises Refused `register.unknown`."""
    found = await find(source, text)
    if not found:
        raise contract.UNKNOWN(repr(text[:100]))
    return found


async def trial(source: Source, text: str, owner: bytes | None = None) -> Known:
    """The one trial that is meant: of several, that of `owner`, if it has one; and of one institution's, the one that
    goes by the number. Which institution is meant, nobody guesses: each enters what it likes under a number.

    Raises Refused `register.unknown`, `cli.ambiguous`.
    """
    found = await trials(source, text)
    found = [one for one in found if one.trial.owner == owner] or found
    if len({one.trial.owner for one in found}) == 1:
        found = [one for one in found if one.trial.numbers[:1] == [number_of(text)]] or found
    if len(found) > 1:
        named = ", ".join(one.id.hex() for one in found[:5])
        raise Refused("cli.ambiguous", f"{text[:100]!r} fits {len(found)} trials: {named}")
    return found[0]


def paper(path: Path) -> tuple[bytes, MediaType]:
    """A file that is to be published or compared. Raises Refused `cli.bad_value`, `cli.unreadable`."""
    media_type = MEDIA_TYPES.get(path.suffix.lower())
    if media_type is None:
        raise Refused("cli.bad_value", f"{path}: its name ends in none of {', '.join(MEDIA_TYPES)}")
    return read_given(path, DOCUMENT_BYTES_MAX), media_type


def draft(base: Registration | None, answers: Mapping[str, Any], today: date) -> Registration:
    """A registration from a few answers, by the members' paths; what `base` says holds where there is none. It is of
    today. Raises Refused `register.bad_member`."""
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
    return registration.made(value)


def outcomes(texts: Sequence[str]) -> list[dict[str, str]]:
    """Outcomes as people type them: what is measured, and behind a semicolon when."""
    parts = [one.partition(";") for one in texts]
    return [{"measure": measure.strip(), "timeFrame": when.strip()} for measure, _, when in parts]


def expected(text: str | None, today: date) -> dict[str, str] | None:
    """A day or a month, which has been or is still expected."""
    if text is None:
        return None
    meant = dates.span(text)
    kind = registration.ESTIMATED if meant is None or meant.last > today else registration.ACTUAL
    return {"date": text, "type": kind}


def steps(known: Known, first: int | None, last: int | None) -> Sequence[Step]:
    """What changed with each version; or from one to another. Raises Refused `register.unknown`."""
    found = known.facts
    if found is None:
        raise contract.UNKNOWN("nobody can read a registration there")
    if first is None and last is None:
        return found.steps
    heard = {one.version: one for one in known.heard}
    before, after = first or known.heard[0].version, last or found.current
    missing = next((one for one in (before, after) if one not in heard), None)
    if missing is not None:
        raise contract.UNKNOWN(f"version {missing} is no registration that can be read")
    return [facts.step(heard[before], heard[after])]
