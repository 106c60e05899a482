"""What the versions of a trial say together: facts, which anybody gets from the same documents, and no judgement.

*Registered after the start* and *the primary outcome changed while recruiting* are facts. Whether another text has
another meaning, and why somebody changed it, only people can say.

Everything here follows from the documents and from the block times at which they were said. `portal/facts.js` has the
same rules for browsers, and a test holds the two against each other.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import pairwise
from typing import Final, Literal, NamedTuple

import msgspec

from consilium.applications.register.model import dates as days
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
"""In which phase a trial is by its status. Others leave that to its dates."""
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
"""What people call the other parts of a registration."""
PAPERS: Final = (("has_protocol", "protocol"), ("has_sap", "analysis plan"), ("has_icf", "consent form"))


class Heard(NamedTuple):
    """A registration, which version of the trial it is, and the block time at which it was said."""

    version: int
    said_ms: int
    registration: Registration

    @property
    def day(self) -> Span:
        """Of which day it is, by its registry's word. Nobody speaks of a day to come: then, and without a registry, it
        is the day on which it was said. Else its owner could put a change before the start."""
        said = days.day_of(self.said_ms)
        own = self.registration.day if self.registration.is_on_record else None
        return own if own is not None and own.first <= said else Span(said, said)


class _Fact(msgspec.Struct, frozen=True):
    """For people and programs: as JSON, members are named as here."""


class Timing(_Fact, frozen=True):
    """Whether something happened `before` the start or `after` it, on which day, and by how many days at least: below
    zero where it was before."""

    verdict: Verdict
    day: str
    days: int | None = None


class Change(_Fact, frozen=True):
    """A field that another version has otherwise: what it was, and what it became. Of outcomes it is their number, and
    `gone` and `come` are the texts."""

    what: str
    was: str | int | None
    now: str | int | None
    gone: tuple[str, ...] = ()
    come: tuple[str, ...] = ()


class OutcomeChange(_Fact, frozen=True):
    """Primary outcomes whose text changed: in which phase of the trial, of which kind, and both texts."""

    version: int
    day: str
    phase: Phase
    kind: str
    was: tuple[str, ...]
    now: tuple[str, ...]


class Step(_Fact, frozen=True):
    """What a version has otherwise than the one before it; `also` names further parts."""

    version: int
    follows: int
    day: str
    changes: tuple[Change, ...]
    also: tuple[str, ...]


class PublishedPaper(_Fact, frozen=True):
    """A protocol, analysis plan or consent form that the registry has published: of which day that version is."""

    paper: str
    day: str
    phase: Phase


class Facts(_Fact, frozen=True):
    """All of it. `registered` is by the registry's word, `entered` by this ledger's proof. `current` is the newest
    version, whichever was said last."""

    current: int
    registered: Timing
    entered: Timing
    steps: tuple[Step, ...]
    outcome_changes: tuple[OutcomeChange, ...]
    papers: tuple[PublishedPaper, ...]


def facts(said: Sequence[Heard]) -> Facts:
    """Of at least one version, in any order."""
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


def in_order(said: Sequence[Heard]) -> list[Heard]:
    """By the days that they are of: an older one that was said later never becomes the current one."""
    return sorted(said, key=lambda one: (one.day.first, one.version))


# --- before or after the start ----------------------------------------------------------------------------------------


def registered(ordered: Sequence[Heard]) -> Timing:
    """Whether a trial was registered before it began: on the day that its registry names; else on that on which it was
    first said here."""
    current = ordered[-1].registration
    day = days.span(current.status.study_first_submit_date) if current.is_on_record else None
    if day is None:
        first = days.day_of(min(one.said_ms for one in ordered))
        day = Span(first, first)
    return timing(current, day)


def timing(registration: Registration, day: Span) -> Timing:
    """Where a day lies beside the start. A start that was only expected, or has not happened by the trial's own word,
    makes nothing late."""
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
    """In which phase a trial was on a day on which it said so: by its status, and where that does not tell, its
    dates."""
    if _is_empty(registration):
        return "nobody enrolled"
    return PHASES.get(registration.status.overall_status) or by_dates(registration, day)


def by_dates(registration: Registration, day: Span) -> Phase:
    """Where a day lies between start and completion, which is when the primary outcome was measured in everybody."""
    completion = days.span(registration.status.primary_completion_date_struct.date)
    if compare(day, completion).order == "after":
        return "after completion"
    order = compare(day, registration.start).order
    return {"before": "before the start", "after": "after the start"}.get(order, "cannot tell")  # type: ignore[return-value]


def _is_empty(registration: Registration) -> bool:
    """Whether nobody ever took part: then nothing was late."""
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


# --- from version to version ------------------------------------------------------------------------------------------


def compared(before: Registration, after: Registration) -> tuple[tuple[Change, ...], tuple[str, ...]]:
    """The fields that say something else, and the other parts that do."""
    changes = [
        Change(what, was, now) for what, of in _FIELDS.items() if (was := of(before)) != (now := of(after))
    ]
    for what, members in (
        ("primary outcomes", "primary_outcomes"),
        ("secondary outcomes", "secondary_outcomes"),
    ):
        old, new = ([text_of(each) for each in getattr(one.outcomes, members)] for one in (before, after))
        gone, come = _apart(old, new)
        if gone or come:
            changes.append(Change(what, len(old), len(new), gone, come))
    also = [name for member, name in PARTS.items() if _bare(before, member) != _bare(after, member)]
    return tuple(changes), tuple(also)


def step(before: Heard, after: Heard) -> Step:
    """What a version has otherwise than another, which may lie far apart."""
    changes, also = compared(before.registration, after.registration)
    return Step(after.version, before.version, written(after.day), changes, also)


def _outcome_changes(ordered: Sequence[Heard]) -> Iterator[OutcomeChange]:
    for before, after in pairwise(ordered):
        old, new = before.registration.outcomes, after.registration.outcomes
        was, now = _apart(*([text_of(one) for one in each.primary_outcomes] for each in (old, new)))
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


def _apart(old: Sequence[str], new: Sequence[str]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """What one list has and the other has not, whatever their order; each as often as it is there."""
    gone, come = list(old), list(new)
    for one in old:
        if one in come:
            gone.remove(one)
            come.remove(one)
    return tuple(gone), tuple(come)


def _kinds(before: Registration, after: Registration) -> Iterator[str]:
    """What happened to primary outcomes, as far as their text tells."""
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
    """Those that stand among the secondary ones of the other version leave the list."""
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
    """Whether more than half of their words are the same."""
    old, new = set(_words(one.measure)), set(_words(other.measure))
    return 2 * len(old & new) > max(len(old), len(new))


def _words(said: str) -> tuple[str, ...]:
    return tuple(said.lower().split())


def text_of(outcome: Outcome) -> str:
    """All that is said of an outcome, in a line: alike however its lines were broken."""
    how = " ".join(outcome.description.split())
    return f"{name_of(outcome)}: {how}" if how else name_of(outcome)


def name_of(outcome: Outcome) -> str:
    """What is measured, and when."""
    measure, when = " ".join(outcome.measure.split()), " ".join(outcome.time_frame.split())
    return f"{measure} [{when}]" if when else measure


def _bare(registration: Registration, member: str) -> list[str]:
    """A part of a registration, however its lines were broken."""
    part = getattr(registration.protocol_section, member)
    if isinstance(part, Design):  # how many take part is a field of its own
        part = msgspec.structs.replace(part, enrollment_info=Enrolment())
    return msgspec.json.encode(part).decode().replace("\\n", " ").split()


def written(day: Span) -> str:
    """As registries write it: a month where nobody says the day."""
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
"""The fields whose old and new values everybody wants to see."""
