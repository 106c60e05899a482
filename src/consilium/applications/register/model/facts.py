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
"""The recruitment stage of a trial, such as `while recruiting`, that each status implies. For other statuses, the dates
decide.
"""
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
"""The display names of the registration sections for which a comparison reports only that they changed, without old and
new values.
"""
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
        recorded_day = days.day_of(self.said_ms)
        registry_day = self.registration.day if self.registration.is_on_record else None
        return (
            registry_day
            if registry_day is not None and registry_day.first <= recorded_day
            else Span(recorded_day, recorded_day)
        )


class _Fact(msgspec.Struct, frozen=True):
    """The base class of the findings that are derived from a trial's versions. Their field names are also their JSON
    keys.
    """


class Timing(_Fact, frozen=True):
    """An event's date, whether it was `before` or `after` the start, and the minimum distance in days (negative if
    before).
    """

    verdict: Verdict
    day: str
    days: int | None = None


class Change(_Fact, frozen=True):
    """The old and new value of a registration's field.

    For a list of outcomes, the values are the numbers of outcomes, `gone` has the removed texts, and `come` has the
    added ones.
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
    """All findings about a trial's timing and changes.

    `registered` compares the trial's start with its registration date in the external registry, and `entered` with the
    date on this ledger. `current` is the version with the latest date, even if another was recorded after it.
    """

    current: int
    registered: Timing
    entered: Timing
    steps: tuple[Step, ...]
    outcome_changes: tuple[OutcomeChange, ...]
    papers: tuple[PublishedPaper, ...]


def facts(versions: Sequence[RecordedRegistration]) -> Facts:
    """Derive the findings about a trial's timing and changes from one or more versions of its registration, given in
    any order.
    """
    ordered_versions = in_order(versions)
    current_registration = ordered_versions[-1].registration
    steps = [step(*pair) for pair in pairwise(ordered_versions)]
    entry_day = days.day_of(min(version.said_ms for version in versions))
    return Facts(
        current=ordered_versions[-1].version,
        registered=registered(ordered_versions),
        entered=timing(current_registration, Span(entry_day, entry_day)),
        steps=tuple(steps),
        outcome_changes=tuple(_outcome_changes(ordered_versions)),
        papers=tuple(_papers(current_registration)),
    )


def in_order(versions: Sequence[RecordedRegistration]) -> list[RecordedRegistration]:
    """Sort versions by their own dates, so that an old version recorded late does not become the current one.

    Each partial version is completed from the one before it.
    """
    ordered_versions: list[RecordedRegistration] = []
    for version in sorted(versions, key=lambda version: (version.day.first, version.version)):
        ordered_versions.append(_filled(version, ordered_versions[-1]) if ordered_versions else version)
    return ordered_versions


def _filled(version: RecordedRegistration, base_version: RecordedRegistration) -> RecordedRegistration:
    return version._replace(
        registration=partial.fill_from_base(version.registration, base_version.registration)
    )


# --- before or after the start ----------------------------------------------------------------------------------------


def registered(ordered_versions: Sequence[RecordedRegistration]) -> Timing:
    """Return whether a trial was registered before its start, by its registry's date or else its first entry here."""
    current_registration = ordered_versions[-1].registration
    day = (
        days.span(current_registration.status.study_first_submit_date)
        if current_registration.is_on_record
        else None
    )
    if day is None:
        entry_day = days.day_of(min(version.said_ms for version in ordered_versions))
        day = Span(entry_day, entry_day)
        if current_registration.is_partial and current_registration.is_on_record:
            # The registry's date is unknown, but it cannot be later than the first posting or the entry here.
            latest_timing = timing(
                current_registration,
                days.span(current_registration.status.study_first_post_date_struct.date) or day,
            )
            return (
                Timing("cannot tell", latest_timing.day)
                if latest_timing.verdict == "after"
                else latest_timing
            )
    return timing(current_registration, day)


def timing(registration: Registration, day: Span) -> Timing:
    """Return whether a date is before or after the trial's start.

    If the start is only estimated or has not happened, a later date gives `cannot tell` instead of `after`.
    """
    day_text = format_span(day)
    if _has_no_participants(registration):
        return Timing("nobody enrolled", day_text)
    comparison = compare(day, registration.start)
    has_begun = (
        registration.status.start_date_struct.type != ESTIMATED
        and registration.status.overall_status != "NOT_YET_RECRUITING"
    )
    if comparison.order == "after" and not has_begun:
        return Timing("cannot tell", day_text)
    return Timing(comparison.order, day_text, comparison.days)


def phase(registration: Registration, day: Span) -> Phase:
    """Return the trial's phase on the date of a registration, from its status or else from its dates."""
    if _has_no_participants(registration):
        return "nobody enrolled"
    return PHASES.get(registration.status.overall_status) or by_dates(registration, day)


def by_dates(registration: Registration, day: Span) -> Phase:
    """Return the phase of a date relative to the trial's start and primary completion dates."""
    completion = days.span(registration.status.primary_completion_date_struct.date)
    if compare(day, completion).order == "after":
        return "after completion"
    order = compare(day, registration.start).order
    return {"before": "before the start", "after": "after the start"}.get(order, "cannot tell")  # type: ignore[return-value]


def _has_no_participants(registration: Registration) -> bool:
    """Return whether the trial never enrolled a participant, in which case nothing counts as late."""
    enrollment = registration.protocol_section.design_module.enrollment_info
    return registration.status.overall_status == "WITHDRAWN" or (
        enrollment.count == 0 and enrollment.type == ACTUAL
    )


def _papers(registration: Registration) -> Iterator[PublishedPaper]:
    for document in registration.document_section.large_document_module.large_docs:
        day = days.span(document.date)
        paper_names = [name for flag_name, name in PAPERS if getattr(document, flag_name)]
        trial_phase = "cannot tell" if day is None else by_dates(registration, day)
        yield PublishedPaper(" with ".join(paper_names) or document.label, document.date, trial_phase)


# --- differences between versions -------------------------------------------------------------------------------------


def compare_registrations(
    before: Registration, after: Registration
) -> tuple[tuple[Change, ...], tuple[str, ...]]:
    """Return the changed key fields and the names of the other changed modules."""
    changes = [
        Change(field_name, old_value, new_value)
        for field_name, get_field in _FIELDS.items()
        if (old_value := get_field(before)) != (new_value := get_field(after))
    ]
    for field_name, attribute in (
        ("primary outcomes", "primary_outcomes"),
        ("secondary outcomes", "secondary_outcomes"),
    ):
        old_texts, new_texts = (
            [text_of(outcome) for outcome in getattr(registration.outcomes, attribute)]
            for registration in (before, after)
        )
        removed_texts, added_texts = _list_difference(old_texts, new_texts)
        if removed_texts or added_texts:
            changes.append(Change(field_name, len(old_texts), len(new_texts), removed_texts, added_texts))
    changed_modules = [
        module_label
        for module_attribute, module_label in PARTS.items()
        if _module_words(before, module_attribute) != _module_words(after, module_attribute)
    ]
    return tuple(changes), tuple(changed_modules)


def step(before: RecordedRegistration, after: RecordedRegistration) -> Step:
    """Return the differences between any two versions. A field that the earlier one omitted has not changed."""
    changes, also = compare_registrations(_filled(before, after).registration, after.registration)
    return Step(after.version, before.version, format_span(after.day), changes, also)


def _outcome_changes(ordered_versions: Sequence[RecordedRegistration]) -> Iterator[OutcomeChange]:
    for earlier, after in pairwise(ordered_versions):
        before = _filled(earlier, after)
        old_outcomes, new_outcomes = before.registration.outcomes, after.registration.outcomes
        removed_texts, added_texts = _list_difference(
            *(
                [text_of(outcome) for outcome in outcomes.primary_outcomes]
                for outcomes in (old_outcomes, new_outcomes)
            )
        )
        if not removed_texts and not added_texts:
            continue
        yield OutcomeChange(
            after.version,
            format_span(after.day),
            phase(after.registration, after.day),
            ", ".join(_change_kinds(before.registration, after.registration)),
            removed_texts,
            added_texts,
        )


def _list_difference(
    old_texts: Sequence[str], new_texts: Sequence[str]
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the items that were removed and added, ignoring order but counting duplicates."""
    removed_texts, added_texts = list(old_texts), list(new_texts)
    for text in old_texts:
        if text in added_texts:
            removed_texts.remove(text)
            added_texts.remove(text)
    return tuple(removed_texts), tuple(added_texts)


def _change_kinds(before: Registration, after: Registration) -> Iterator[str]:
    """Classify the changes to the primary outcomes from their texts."""
    old_outcomes, new_outcomes = list(before.outcomes.primary_outcomes), list(after.outcomes.primary_outcomes)
    removed_outcomes = [
        outcome for outcome in old_outcomes if text_of(outcome) not in map(text_of, new_outcomes)
    ]
    added_outcomes = [
        outcome for outcome in new_outcomes if text_of(outcome) not in map(text_of, old_outcomes)
    ]
    yield from _extract_moved(removed_outcomes, after.outcomes.secondary_outcomes, "primary to secondary")
    yield from _extract_moved(added_outcomes, before.outcomes.secondary_outcomes, "secondary to primary")
    for change_kind, is_pair in (
        ("description", _is_description_change),
        ("timing", _is_timing_change),
        ("wording", _is_wording_change),
    ):
        pairs = [
            (outcome, added_outcome)
            for outcome in removed_outcomes
            for added_outcome in added_outcomes
            if is_pair(outcome, added_outcome)
        ]
        if pairs:
            yield change_kind
        for outcome, added_outcome in pairs:
            removed_outcomes, added_outcomes = (
                [other_outcome for other_outcome in removed_outcomes if other_outcome is not outcome],
                [other_outcome for other_outcome in added_outcomes if other_outcome is not added_outcome],
            )
    if added_outcomes:
        yield "new primary"
    if removed_outcomes:
        yield "primary omitted"


def _extract_moved(
    changed_outcomes: list[Outcome], secondary_outcomes: Sequence[Outcome], change_kind: str
) -> Iterator[str]:
    """Detect outcomes that moved between primary and secondary. Remove from `changed_outcomes` those that the other of
    the two compared versions lists as secondary, and yield `change_kind` if there were any.
    """
    secondary_measures = {_words(outcome.measure) for outcome in secondary_outcomes}
    moved_outcomes = [
        outcome for outcome in changed_outcomes if _words(outcome.measure) in secondary_measures
    ]
    for outcome in moved_outcomes:
        changed_outcomes.remove(outcome)
    if moved_outcomes:
        yield change_kind


def _is_description_change(old_outcome: Outcome, new_outcome: Outcome) -> bool:
    return _is_timing_change(old_outcome, new_outcome) and _words(old_outcome.time_frame) == _words(
        new_outcome.time_frame
    )


def _is_timing_change(old_outcome: Outcome, new_outcome: Outcome) -> bool:
    return _words(old_outcome.measure) == _words(new_outcome.measure)


def _is_wording_change(old_outcome: Outcome, new_outcome: Outcome) -> bool:
    """Return whether two outcome measures share more than half of their words."""
    old_words, new_words = set(_words(old_outcome.measure)), set(_words(new_outcome.measure))
    return 2 * len(old_words & new_words) > max(len(old_words), len(new_words))


def _words(text: str) -> tuple[str, ...]:
    return tuple(text.lower().split())


def text_of(outcome: Outcome) -> str:
    """Return an outcome's measure, time frame and description on one line, with whitespace normalised."""
    description = " ".join(outcome.description.split())
    return f"{name_of(outcome)}: {description}" if description else name_of(outcome)


def name_of(outcome: Outcome) -> str:
    """Return an outcome's measure and time frame."""
    measure, time_frame = " ".join(outcome.measure.split()), " ".join(outcome.time_frame.split())
    return f"{measure} [{time_frame}]" if time_frame else measure


def _module_words(registration: Registration, module_name: str) -> list[str]:
    """Return a module's content in a form that ignores line breaks."""
    module = getattr(registration.protocol_section, module_name)
    if isinstance(module, Design):  # enrolment is compared as a separate field
        module = msgspec.structs.replace(module, enrollment_info=Enrolment())
    return msgspec.json.encode(module).decode().replace("\\n", " ").split()


def format_span(day: Span) -> str:
    """Format a date as registries do: as a month if the day is not given."""
    return day.first.isoformat() if day.first == day.last else day.first.isoformat()[:7]


def _date_of(field_name: str) -> Callable[[Registration], str | None]:
    return lambda registration: getattr(registration.status, field_name).date or None


_FIELDS: Final[dict[str, Callable[[Registration], str | int | None]]] = {
    "status": lambda registration: registration.status.overall_status or None,
    "start date": _date_of("start_date_struct"),
    "enrolment": lambda registration: registration.target,
    "primary completion": _date_of("primary_completion_date_struct"),
    "first registered": lambda registration: registration.status.study_first_submit_date or None,
}
"""The registration fields for which a comparison of two versions reports the old and the new value."""
