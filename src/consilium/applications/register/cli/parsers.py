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


async def trials(source: Source, search_text: str) -> list[TrialHistory]:
    """Return the trials that match a number, an id prefix or words. Raises `register.unknown` if there are none."""
    histories = await find(source, search_text)
    if not histories:
        raise contract.UNKNOWN(repr(search_text[:100]))
    return histories


async def trial(source: Source, search_text: str, owner: bytes | None = None) -> TrialHistory:
    """Return the single trial that the text refers to.

    Among several matches, prefer those of `owner`. Among one institution's, prefer the trial whose first number
    matches. Never choose between other institutions, because any of them can register under any number.

    Raises:
        Refused: `register.unknown` or `cli.ambiguous`.
    """
    histories = await trials(source, search_text)
    histories = [history for history in histories if history.trial.owner == owner] or histories
    if len({history.trial.owner for history in histories}) == 1:
        histories = [
            history for history in histories if history.trial.numbers[:1] == [number_of(search_text)]
        ] or histories
    if len(histories) > 1:
        trial_ids_text = ", ".join(history.id.hex() for history in histories[:5])
        raise Refused(
            "cli.ambiguous", f"{search_text[:100]!r} matches {len(histories)} trials: {trial_ids_text}"
        )
    return histories[0]


def paper(path: Path) -> tuple[bytes, MediaType]:
    """Read a document and determine its media type. Raises `cli.bad_value` or `cli.unreadable`."""
    media_type = MEDIA_TYPES.get(path.suffix.lower())
    if media_type is None:
        raise Refused("cli.bad_value", f"{path}: the file name must end in one of {', '.join(MEDIA_TYPES)}")
    return read_given(path, DOCUMENT_BYTES_MAX), media_type


def draft(base: Registration | None, values_by_path: Mapping[str, Any], today: date) -> Registration:
    """Build a registration dated today from values keyed by field path, with defaults from `base`.

    Raises:
        Refused: `register.bad_member`.
    """
    registration_json: dict[str, Any] = msgspec.to_builtins(base or Registration())
    stated_values = {
        path: field_value for path, field_value in values_by_path.items() if field_value not in (None, [], ())
    }
    if base is None:
        stated_values.setdefault(f"{STATUS}.overallStatus", "NOT_YET_RECRUITING")
    for path, field_value in {**stated_values, f"{STATUS}.lastUpdateSubmitDate": today.isoformat()}.items():
        *parents, field_name = path.split(".")
        section = registration_json.setdefault("protocolSection", {})
        for parent in parents:
            section = section.setdefault(parent, {})
        section[field_name] = field_value
    return registration.build_registration(registration_json)


def outcomes(outcome_texts: Sequence[str]) -> list[dict[str, str]]:
    """Parse outcomes of the form `measure; time frame`."""
    parts = [outcome_text.partition(";") for outcome_text in outcome_texts]
    return [{"measure": measure.strip(), "timeFrame": time_frame.strip()} for measure, _, time_frame in parts]


def expected(date_text: str | None, today: date) -> dict[str, str] | None:
    """Build a date structure for a day or month, marked as estimated unless it has passed."""
    if date_text is None:
        return None
    date_span = dates.span(date_text)
    date_type = registration.ESTIMATED if date_span is None or date_span.last > today else registration.ACTUAL
    return {"date": date_text, "type": date_type}


def steps(history: TrialHistory, from_version: int | None, to_version: int | None) -> Sequence[Step]:
    """Return the changes in each version, or between two given versions. Raises `register.unknown`."""
    trial_facts = history.facts
    if trial_facts is None:
        raise contract.UNKNOWN("the trial has no readable registration")
    if from_version is None and to_version is None:
        return trial_facts.steps
    registrations_by_version = {
        recorded_registration.version: recorded_registration for recorded_registration in history.heard
    }
    earlier_version, later_version = (
        from_version or history.heard[0].version,
        to_version or trial_facts.current,
    )
    missing_version = next(
        (version for version in (earlier_version, later_version) if version not in registrations_by_version),
        None,
    )
    if missing_version is not None:
        raise contract.UNKNOWN(f"version {missing_version} is not a readable registration")
    return [facts.step(registrations_by_version[earlier_version], registrations_by_version[later_version])]
