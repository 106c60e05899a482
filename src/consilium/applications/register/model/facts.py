"""Derive objective facts from a trial's versions, which anyone can reproduce from the same documents.

*Registered after the start* and *the primary outcome changed while recruiting* are facts. Whether a new text means
something different, and why it was changed, is left to the reader.

The only inputs are the documents and their block times. `portal/facts.js` implements the same rules for browsers,
and a test compares the two.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import pairwise
from typing import Final, Literal, NamedTuple

import msgspec

from consilium.applications.register.model import dates as days, partial
from consilium.applications.register.model.dates import Span, compare
from consilium.applications.register.model.registration import (
    ACTUAL,
    ESTIMATED,
    Design,
    Enrolment,
    Outcome,
    Registration,
)

Verdict = Literal["after", "before", "cannot tell", "nobody enrolled"]
Phase = Literal[
    "before the start",
    "while recruiting",
    "after recruiting",
    "after the start",
    "after completion",
    "cannot tell",
    "nobody enrolled",
]

PHASES: Final[dict[str, Phase]] = {
    "ACTIVE_NOT_RECRUITING": "after recruiting",
    "COMPLETED": "after completion",
    "ENROLLING_BY_INVITATION": "while recruiting",
    "NOT_YET_RECRUITING": "before the start",
    "RECRUITING": "while recruiting",
    "SUSPENDED": "while recruiting",
    "TERMINATED": "after completion",
    "WITHDRAWN": "nobody enrolled",
}
"""The phase that each status implies. For other statuses, the dates decide."""
PARTS: Final = {
    "arms_interventions_module": "treatments",
    "conditions_module": "conditions",
    "contacts_locations_module": "places",
    "description_module": "description",
    "design_module": "design",
    "eligibility_module": "who may take part",
    "identification_module": "names and numbers",
    "ipd_sharing_statement_module": "sharing of data",
    "oversight_module": "oversight",
    "sponsor_collaborators_module": "sponsors",
}
"""The display names of a registration's other modules."""
PAPERS: Final = (("has_protocol", "protocol"), ("has_sap", "analysis plan"), ("has_icf", "consent form"))


class RecordedRegistration(NamedTuple):
    """A registration with its version number and the block time at which it was recorded."""

    version: int
    said_ms: int
    registration: Registration

    @property
    def day(self) -> Span:
        """The version's date according to its registry, or else the date on which it was recorded here.

        The registry's date is ignored if it is in the future or the trial has no registry number. Otherwise an
        owner could backdate a change to before the start.
        """
        said = days.day_of(self.said_ms)
        own = self.registration.day if self.registration.is_on_record else None
        return own if own is not None and own.first <= said else Span(said, said)


class _Fact(msgspec.Struct, frozen=True):
    """The base class of facts, whose field names are also their JSON keys."""


class Timing(_Fact, frozen=True):
    """An event's date, whether it was `before` or `after` the start, and the minimum distance in days (negative if
    before).
    """

    verdict: Verdict
    day: str
    days: int | None = None


class Change(_Fact, frozen=True):
    """A field's old and new value.

    For outcomes these are counts, and `gone` and `come` are the removed and added texts.
    """

    what: str
    was: str | int | None
    now: str | int | None
    gone: tuple[str, ...] = ()
    come: tuple[str, ...] = ()


class OutcomeChange(_Fact, frozen=True):
    """A change to the primary outcomes: the trial's phase, the kind of change, and the old and new texts."""

    version: int
    day: str
    phase: Phase
    kind: str
    was: tuple[str, ...]
    now: tuple[str, ...]


class Step(_Fact, frozen=True):
    """The differences between a version and the one that it `follows`. `also` names other changed modules."""

    version: int
    follows: int
    day: str
    changes: tuple[Change, ...]
    also: tuple[str, ...]


class PublishedPaper(_Fact, frozen=True):
    """A protocol, analysis plan or consent form that the registry published, with its date and the trial's phase."""

    paper: str
    day: str
    phase: Phase


class Facts(_Fact, frozen=True):
    """All facts about a trial.

    `registered` uses the registry's date and `entered` this ledger's. `current` is the version with the latest
    date, even if another was recorded after it.
    """

    current: int
    registered: Timing
    entered: Timing
    steps: tuple[Step, ...]
    outcome_changes: tuple[OutcomeChange, ...]
    papers: tuple[PublishedPaper, ...]


def facts(said: Sequence[RecordedRegistration]) -> Facts:
    """Derive the facts from one or more versions, given in any order."""
    ordered = in_order(said)
    current = ordered[-1].registration
    steps = [step(*pair) for pair in pairwise(ordered)]
    entered = days.day_of(min(one.said_ms for one in said))
    return Facts(
        current=ordered[-1].version,
        registered=registered(ordered),
        entered=timing(current, Span(entered, entered)),
        steps=tuple(steps),
        outcome_changes=tuple(_outcome_changes(ordered)),
        papers=tuple(_papers(current)),
    )


def in_order(said: Sequence[RecordedRegistration]) -> list[RecordedRegistration]:
    """Sort versions by their own dates, so that an old version recorded late does not become the current one.

    Each partial version is completed from the one before it.
    """
    ordered: list[RecordedRegistration] = []
    for one in sorted(said, key=lambda one: (one.day.first, one.version)):
        ordered.append(_filled(one, ordered[-1]) if ordered else one)
    return ordered


def _filled(one: RecordedRegistration, other: RecordedRegistration) -> RecordedRegistration:
    return one._replace(registration=partial.filled(one.registration, other.registration))


# --- before or after the start ----------------------------------------------------------------------------------------


def registered(ordered: Sequence[RecordedRegistration]) -> Timing:
    """Return whether a trial was registered before its start, by its registry's date or else its first entry here."""
    current = ordered[-1].registration
    day = days.span(current.status.study_first_submit_date) if current.is_on_record else None
    if day is None:
        first = days.day_of(min(one.said_ms for one in ordered))
        day = Span(first, first)
        if current.is_partial and current.is_on_record:
            # The registry's date is unknown, but it cannot be later than the first posting or the entry here.
            found = timing(current, days.span(current.status.study_first_post_date_struct.date) or day)
            return Timing("cannot tell", found.day) if found.verdict == "after" else found
    return timing(current, day)


def timing(registration: Registration, day: Span) -> Timing:
    """Compare a date with the trial's start.

    A start that is only estimated or has not happened cannot make it late.
    """
    said = written(day)
    if _is_empty(registration):
        return Timing("nobody enrolled", said)
    found = compare(day, registration.start)
    has_begun = (
        registration.status.start_date_struct.type != ESTIMATED
        and registration.status.overall_status != "NOT_YET_RECRUITING"
    )
    if found.order == "after" and not has_begun:
        return Timing("cannot tell", said)
    return Timing(found.order, said, found.days)


def phase(registration: Registration, day: Span) -> Phase:
    """Return the trial's phase on the date of a registration, from its status or else from its dates."""
    if _is_empty(registration):
        return "nobody enrolled"
    return PHASES.get(registration.status.overall_status) or by_dates(registration, day)


def by_dates(registration: Registration, day: Span) -> Phase:
    """Return the phase of a date relative to the trial's start and primary completion dates."""
    completion = days.span(registration.status.primary_completion_date_struct.date)
    if compare(day, completion).order == "after":
        return "after completion"
    order = compare(day, registration.start).order
    return {"before": "before the start", "after": "after the start"}.get(order, "cannot tell")  # type: ignore[return-value]


def _is_empty(registration: Registration) -> bool:
    """Return whether the trial never enrolled a participant, in which case nothing counts as late."""
    enrolled = registration.protocol_section.design_module.enrollment_info
    return registration.status.overall_status == "WITHDRAWN" or (
        enrolled.count == 0 and enrolled.type == ACTUAL
    )


def _papers(registration: Registration) -> Iterator[PublishedPaper]:
    for one in registration.document_section.large_document_module.large_docs:
        day = days.span(one.date)
        named = [name for member, name in PAPERS if getattr(one, member)]
        where = "cannot tell" if day is None else by_dates(registration, day)
        yield PublishedPaper(" with ".join(named) or one.label, one.date, where)


# --- differences between versions -------------------------------------------------------------------------------------


def compared(before: Registration, after: Registration) -> tuple[tuple[Change, ...], tuple[str, ...]]:
    """Return the changed key fields and the names of the other changed modules."""
    changes = [
        Change(what, was, now) for what, of in _FIELDS.items() if (was := of(before)) != (now := of(after))
    ]
    for what, members in (
        ("primary outcomes", "primary_outcomes"),
        ("secondary outcomes", "secondary_outcomes"),
    ):
        old, new = ([text_of(each) for each in getattr(one.outcomes, members)] for one in (before, after))
        gone, come = _list_difference(old, new)
        if gone or come:
            changes.append(Change(what, len(old), len(new), gone, come))
    also = [name for member, name in PARTS.items() if _bare(before, member) != _bare(after, member)]
    return tuple(changes), tuple(also)


def step(before: RecordedRegistration, after: RecordedRegistration) -> Step:
    """Return the differences between any two versions. A field that the earlier one omitted has not changed."""
    changes, also = compared(_filled(before, after).registration, after.registration)
    return Step(after.version, before.version, written(after.day), changes, also)


def _outcome_changes(ordered: Sequence[RecordedRegistration]) -> Iterator[OutcomeChange]:
    for earlier, after in pairwise(ordered):
        before = _filled(earlier, after)
        old, new = before.registration.outcomes, after.registration.outcomes
        was, now = _list_difference(*([text_of(one) for one in each.primary_outcomes] for each in (old, new)))
        if not was and not now:
            continue
        yield OutcomeChange(
            after.version,
            written(after.day),
            phase(after.registration, after.day),
            ", ".join(_kinds(before.registration, after.registration)),
            was,
            now,
        )


def _list_difference(old: Sequence[str], new: Sequence[str]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the items that were removed and added, ignoring order but counting duplicates."""
    gone, come = list(old), list(new)
    for one in old:
        if one in come:
            gone.remove(one)
            come.remove(one)
    return tuple(gone), tuple(come)


def _kinds(before: Registration, after: Registration) -> Iterator[str]:
    """Classify the changes to the primary outcomes from their texts."""
    old, new = list(before.outcomes.primary_outcomes), list(after.outcomes.primary_outcomes)
    gone = [one for one in old if text_of(one) not in map(text_of, new)]
    come = [one for one in new if text_of(one) not in map(text_of, old)]
    yield from _moved(gone, after.outcomes.secondary_outcomes, "primary to secondary")
    yield from _moved(come, before.outcomes.secondary_outcomes, "secondary to primary")
    for kind, is_pair in (("description", _is_description), ("timing", _is_timing), ("wording", _is_wording)):
        pairs = [(one, other) for one in gone for other in come if is_pair(one, other)]
        if pairs:
            yield kind
        for one, other in pairs:
            gone, come = (
                [each for each in gone if each is not one],
                [each for each in come if each is not other],
            )
    if come:
        yield "new primary"
    if gone:
        yield "primary omitted"


def _moved(changed: list[Outcome], others: Sequence[Outcome], kind: str) -> Iterator[str]:
    """Remove from `changed` the outcomes that are secondary in the other version, and yield `kind` if any were."""
    there = {_words(one.measure) for one in others}
    found = [one for one in changed if _words(one.measure) in there]
    for one in found:
        changed.remove(one)
    if found:
        yield kind


def _is_description(one: Outcome, other: Outcome) -> bool:
    return _is_timing(one, other) and _words(one.time_frame) == _words(other.time_frame)


def _is_timing(one: Outcome, other: Outcome) -> bool:
    return _words(one.measure) == _words(other.measure)


def _is_wording(one: Outcome, other: Outcome) -> bool:
    """Return whether two outcome measures share more than half of their words."""
    old, new = set(_words(one.measure)), set(_words(other.measure))
    return 2 * len(old & new) > max(len(old), len(new))


def _words(said: str) -> tuple[str, ...]:
    return tuple(said.lower().split())


def text_of(outcome: Outcome) -> str:
    """Return an outcome's measure, time frame and description on one line, with whitespace normalised."""
    how = " ".join(outcome.description.split())
    return f"{name_of(outcome)}: {how}" if how else name_of(outcome)


def name_of(outcome: Outcome) -> str:
    """Return an outcome's measure and time frame."""
    measure, when = " ".join(outcome.measure.split()), " ".join(outcome.time_frame.split())
    return f"{measure} [{when}]" if when else measure


def _bare(registration: Registration, member: str) -> list[str]:
    """Return a module's content in a form that ignores line breaks."""
    part = getattr(registration.protocol_section, member)
    if isinstance(part, Design):  # enrolment is compared as a separate field
        part = msgspec.structs.replace(part, enrollment_info=Enrolment())
    return msgspec.json.encode(part).decode().replace("\\n", " ").split()


def written(day: Span) -> str:
    """Format a date as registries do: as a month if the day is not given."""
    return day.first.isoformat() if day.first == day.last else day.first.isoformat()[:7]


def _date_of(member: str) -> Callable[[Registration], str | None]:
    return lambda one: getattr(one.status, member).date or None


_FIELDS: Final[dict[str, Callable[[Registration], str | int | None]]] = {
    "status": lambda one: one.status.overall_status or None,
    "start date": _date_of("start_date_struct"),
    "enrolment": lambda one: one.target,
    "primary completion": _date_of("primary_completion_date_struct"),
    "first registered": lambda one: one.status.study_first_submit_date or None,
}
"""The key fields, whose old and new values are reported."""
