"""Format FHIR R4 Dosage elements as English text.

A partial dosage can read as a different one, so a step that cannot be expressed completely is replaced by a notice.
`web/clinical/dosage.ts` follows the same rules, and both read `tests/vectors/clinical/dosages.json`.

Source: FHIR R4, dosage.html and datatypes.html#Timing.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from consilium.formats.fhir.display import (
    clinical_date,
    compared,
    concept_text,
    items,
    join,
    mapping,
    number,
    number_text,
    qualified,
    quantity_text,
    range_text,
    ratio_text,
    recorded_name,
    select,
    time_text,
)
from consilium.formats.fhir.values import codings, text

UNSUPPORTED: Final = (
    "This dosage cannot be summarised here. Read the original record, or ask your doctor or pharmacist."
)
PARTIAL: Final = "The original record has further dosage details that cannot be shown here."

_TIMING_EXACT: Final = "http://hl7.org/fhir/StructureDefinition/timing-exact"
"""The URL of an extension that only says whether the times must be followed exactly."""
_UNITS: Final = {
    "s": "second",
    "min": "minute",
    "h": "hour",
    "d": "day",
    "wk": "week",
    "mo": "month",
    "a": "year",
}
_WEEKDAYS: Final = {
    name[:3].lower(): name
    for name in ("Mondays", "Tuesdays", "Wednesdays", "Thursdays", "Fridays", "Saturdays", "Sundays")
}
_EVENTS: Final = {
    "NOON": "at noon",
    "NIGHT": "at night",
    "HS": "at bedtime",
    "WAKE": "after waking",
    "PHS": "after sleep",
    **{
        code + suffix: f"in the {qualifier}{name}"
        for code, name in (("MORN", "morning"), ("AFT", "afternoon"), ("EVE", "evening"))
        for suffix, qualifier in (("", ""), (".early", "early "), (".late", "late "))
    },
    **{
        prefix + suffix: f"{relation} {meal}"
        for prefix, relation in (("C", "with"), ("AC", "before"), ("PC", "after"))
        for suffix, meal in (("", "meals"), ("M", "breakfast"), ("D", "lunch"), ("V", "dinner"))
    },
}
_ABBREVIATIONS: Final = {
    "QD": "once a day",
    "BID": "2 times a day",
    "TID": "3 times a day",
    "QID": "4 times a day",
    "QOD": "every 2 days",
    "AM": "every morning",
    "PM": "every afternoon",
    "BED": "at bedtime",
    "WK": "once a week",
    "MO": "once a month",
    "Q1H": "every hour",
    **{f"Q{hours}H": f"every {hours} hours" for hours in (2, 3, 4, 6, 8)},
}
_REPEAT_MEMBERS: Final = (
    *(
        "frequency",
        "frequencyMax",
        "period",
        "periodMax",
        "periodUnit",
        "dayOfWeek",
        "timeOfDay",
        "when",
        "offset",
    ),
    *("count", "countMax", "duration", "durationMax", "durationUnit"),
    *("boundsDuration", "boundsRange", "boundsPeriod"),
)
_DOSAGE_MEMBERS: Final = (
    *("sequence", "text", "patientInstruction", "additionalInstruction", "timing", "asNeededBoolean"),
    *("asNeededCodeableConcept", "site", "route", "method", "doseAndRate"),
    *("maxDosePerPeriod", "maxDosePerAdministration", "maxDosePerLifetime"),
)

Limits = tuple[str, str]
"""The lower and upper limits of a range, as decimal strings. The upper limit is empty unless it is greater than the
lower one.
"""


class _Unsupported(Exception):
    """Raised if a dosage step has an element that cannot be expressed as text."""


def dosage_text(dosage: Any) -> str:
    """Format a list of Dosage elements. Steps with one sequence number apply together, and others follow in order."""
    steps = items(dosage)
    steps_by_sequence: dict[int, list[Any]] = {}
    for step in steps:
        if isinstance(sequence := mapping(step).get("sequence"), int):
            steps_by_sequence.setdefault(sequence, []).append(step)
    unnumbered_steps = [step for step in steps if not isinstance(mapping(step).get("sequence"), int)]
    # Next to numbered steps, a step without a number has no place in the order unless it is only text.
    if steps_by_sequence and not all(
        isinstance(step, Mapping) and set(step) <= {"text"} for step in unnumbered_steps
    ):
        return UNSUPPORTED
    numbered_text = join(
        (_format_phase(steps_by_sequence[sequence]) for sequence in sorted(steps_by_sequence)), "; then "
    )
    return join([_format_phase(unnumbered_steps), numbered_text], "; ")


def _format_phase(steps: list[Any]) -> str:
    # A step without an amount often restates its neighbour, so "and" would double the dose.
    return join(
        map(_format_step, steps), "; and " if all(select(step, "doseAndRate") for step in steps) else "; "
    )


def _format_step(step: Any) -> str:
    """Format one step with both the prescriber's text and the structured dosage, because either can contain what the
    other lacks.
    """
    free_text, instruction = (
        text(mapping(step).get(name)).strip() for name in ("text", "patientInstruction")
    )
    if select(step, "modifierExtension") or select(step, "timing.modifierExtension"):
        return UNSUPPORTED
    try:
        details = _format_structured(step)
    except _Unsupported:
        details = PARTIAL if free_text else UNSUPPORTED
    summary = qualified(free_text, "" if details.lower() == free_text.lower() else details)
    return join([summary, "" if instruction == free_text else instruction], "; ")


def _require(condition: object) -> None:
    if not condition:
        raise _Unsupported


def _required(phrase: str) -> str:
    _require(phrase)
    return phrase


def _format_optional(value: Any, render: Callable[[Any], str], template: str = "{}") -> str:
    return "" if value is None else template.format(_required(render(value)))


def _require_only_members(value: Any, *names: str) -> Mapping[str, Any]:
    """Return an element after checking that it has only the members that the caller formats."""
    _require(value is None or isinstance(value, Mapping))
    for name, member in mapping(value).items():
        is_harmless = name == "extension" and all(
            mapping(extension).get("url") == _TIMING_EXACT for extension in items(member)
        )
        _require(name in names or name == "id" or is_harmless or not items(member))
    return mapping(value)


def _format_positive(value: Any) -> str:
    return _format_optional(value, lambda _: number_text(value) if (number(value) or 0) > 0 else "")


def _limits(repeat: Mapping[str, Any], name: str) -> Limits:
    low, high = _format_positive(repeat.get(name)), _format_positive(repeat.get(f"{name}Max"))
    _require(not high or float(high) >= float(low or 0))
    return low, "" if number(high) == number(low) else high


def _join_with_and(phrases: list[str]) -> str:
    return " and ".join(filter(None, [", ".join(phrases[:-1]), *phrases[-1:]]))


def _duration(limits: Limits, unit: Any) -> str:
    low, high = limits
    upper_amount = _required(high or low)
    upper_phrase = (
        f"{upper_amount} {_required(_UNITS.get(text(unit), ''))}{'' if upper_amount == '1' else 's'}"
    )
    if not low:
        return compared("<=", upper_phrase)
    return f"{low} to {upper_phrase}" if high else upper_phrase


def time_unit(quantity: Any) -> str:
    """Return the UCUM code of a Duration's unit, or an empty string."""
    name = text(mapping(quantity).get("code")) or text(mapping(quantity).get("unit"))
    matching_codes = (code for code, word in _UNITS.items() if word == name.lower().removesuffix("s"))
    return name if name in _UNITS else next(matching_codes, "")


def _per_unit_phrase(unit: str) -> str:
    return f"{'an' if unit == 'h' else 'a'} {_UNITS[unit]}"


def _duration_quantity(value: Any) -> str:
    quantity = mapping(value)
    if not time_unit(quantity):
        return _required(text(quantity.get("unit")) and quantity_text(quantity))
    length = _duration((_format_positive(quantity.get("value")), ""), time_unit(quantity))
    return compared(quantity.get("comparator"), length)


def _duration_range(value: Any) -> str:
    low, high = (_require_only_members(value, "low", "high").get(name) for name in ("low", "high"))
    if low is None or high is None:
        return compared("<=" if low is None else ">=", _duration_quantity(low or high))
    has_same_unit = time_unit(low) and time_unit(low) == time_unit(high)
    low_text = _required(quantity_text(low, with_unit=False)) if has_same_unit else _duration_quantity(low)
    return f"{low_text} to {_duration_quantity(high)}"


def _format_frequency(limits: Limits) -> str:
    low, high = limits
    if not low:
        return "at most once" if high == "1" else f"up to {high} times"
    if high:
        return f"{low} to {high} times"
    return "once" if low == "1" else f"{low} times"


def _interval(repeat: Mapping[str, Any]) -> str:
    """Return a dosage's frequency as text, such as `2 times a day` or `every 7 days`. Return an empty string if the
    rest of the timing, such as its times of day, already says how often.
    """
    frequency, period = _limits(repeat, "frequency"), _limits(repeat, "period")
    unit, count = text(repeat.get("periodUnit")), float(frequency[1] or frequency[0] or 0)
    weekday_count, times_per_day = (
        len(select(repeat, "dayOfWeek")),
        len(select(repeat, "timeOfDay") + select(repeat, "when")),
    )
    if not period[0]:
        # A frequency without a period is ambiguous, unless it counts the listed times or the whole course.
        is_counted = not frequency[1] and count == (times_per_day or repeat.get("count"))
        _require(not period[1] and not unit and (not count or is_counted))
        return ""
    # A frequency must not contradict the listed times.
    _require(
        not count
        or count >= (times_per_day or 1) * ((weekday_count or 1) if unit in ("wk", "mo", "a") else 1)
    )
    period_phrase = f"every {_duration(period, unit)}"
    is_once = not count or frequency == ("1", "")
    if float(period[0]) != 1 or period[1]:
        return period_phrase if is_once else f"{_format_frequency(frequency)} {period_phrase}"
    # "Once a day, on Mondays" invites a daily dose, so only the weekdays are shown.
    if weekday_count and unit == "d" and is_once:
        return ""
    return f"{_format_frequency(frequency)} {_per_unit_phrase(unit)}" if count else f"every {_UNITS[unit]}"


def _daily_events(repeat: Mapping[str, Any]) -> str:
    events = list(map(text, select(repeat, "when")))
    # Next to another event, "with meals" could either qualify it or add to it.
    _require(len(events) == 1 or {"C", "AC", "PC"}.isdisjoint(events))
    phrases = [_required(_EVENTS.get(event, "")) for event in events]
    if repeat.get("offset") in (None, 0):
        return _join_with_and(phrases)
    # An offset needs an event with a direction. "30 minutes in the morning" has no clear meaning.
    _require(events and all(event.startswith(("AC", "PC", "PHS", "WAKE", "HS")) for event in events))
    offset = _duration((_format_positive(repeat["offset"]), ""), "min")
    return _join_with_and(
        [f"{offset} {phrase.replace('at bedtime', 'before bedtime')}" for phrase in phrases]
    )


def _timing_code(concept: Any) -> str:
    expansions = (
        _ABBREVIATIONS.get(text(coding.get("code")), "")
        for coding in codings(concept)
        if not coding.get("system") or text(coding["system"]).endswith("GTSAbbreviation")
    )
    expansion, name = next(filter(None, expansions), ""), recorded_name(concept)
    return expansion if expansion and (not mapping(concept).get("text") or name in _ABBREVIATIONS) else name


def _date(value: Any) -> str:
    return _required(str(clinical_date(value) or ""))


def _timing(raw_timing: Any) -> list[str]:
    """Return the phrases of a Timing. The first is the interval, which can be empty."""
    timing = _require_only_members(raw_timing, "event", "repeat", "code")
    repeat = _require_only_members(timing.get("repeat"), *_REPEAT_MEMBERS)
    bounds = _require_only_members(repeat.get("boundsPeriod"), "start", "end")
    days = list(map(text, select(repeat, "dayOfWeek")))
    _require(set(days) <= set(_WEEKDAYS))
    interval, length, count = _interval(repeat), _limits(repeat, "duration"), _limits(repeat, "count")
    # The code usually restates the schedule. If it has no name, it is needed only if the schedule has no period.
    concept = timing.get("code")
    code = _format_optional(concept, _timing_code) if repeat.get("period") is None else _timing_code(concept)
    clock_times = _join_with_and([_required(time_text(time)) for time in select(repeat, "timeOfDay")])
    dates = _join_with_and(list(map(_date, select(timing, "event"))))
    return [
        qualified(interval, code) if interval and code != interval else code,
        f"on {_join_with_and([name for day, name in _WEEKDAYS.items() if day in days])}" if days else "",
        _daily_events(repeat),
        clock_times and f"at {clock_times}",
        dates and f"on {dates}",
        f"each time over {_duration(length, repeat.get('durationUnit'))}" if any(length) else "",
        f"{_format_frequency(count)} in total" if any(count) else "",
        _format_optional(repeat.get("boundsDuration"), _duration_quantity, "for {}"),
        _format_optional(repeat.get("boundsRange"), _duration_range, "for {}"),
        _format_optional(bounds.get("start"), _date, "from {}"),
        _format_optional(bounds.get("end"), _date, "until {}"),
    ]


def _dose_and_rate(raw_dose: Any, is_labelled: bool) -> str:
    dose = _require_only_members(
        raw_dose, "type", "doseQuantity", "doseRange", "rateQuantity", "rateRange", "rateRatio"
    )
    rates = (("rateQuantity", quantity_text), ("rateRange", range_text), ("rateRatio", ratio_text))
    rate = join(_format_optional(dose.get(name), render) for name, render in rates)
    amounts = [
        _format_optional(dose.get("doseQuantity"), quantity_text),
        _format_optional(dose.get("doseRange"), range_text),
    ]
    amount = join([*amounts, rate and f"at a rate of {rate}"], " ")
    if not is_labelled:
        return amount
    # Several amounts restate one dose, such as ordered and calculated. Without their types, they would read as a sum.
    return qualified(_required(amount), _required(concept_text(dose.get("type")).removeprefix("code ")))


def _maximum_per_period(raw_ratio: Any) -> str:
    ratio = _require_only_members(raw_ratio, "numerator", "denominator")
    amount, period = _required(quantity_text(ratio.get("numerator"))), mapping(ratio.get("denominator"))
    if period.get("value") == 1 and not period.get("comparator") and time_unit(period):
        return f"{amount} {_per_unit_phrase(time_unit(period))}"
    return f"{amount} in {_duration_quantity(period)}"


def _format_structured(raw_step: Any) -> str:
    """Format everything in a step except its free text."""
    step = _require_only_members(raw_step, *_DOSAGE_MEMBERS)
    _require(isinstance(step.get("asNeededBoolean"), bool | None))
    _require(all(isinstance(step.get(name), str | None) for name in ("text", "patientInstruction")))
    doses = select(step, "doseAndRate")
    amount = join((_dose_and_rate(dose, len(doses) > 1) for dose in doses), " = ")
    interval, *schedule = _timing(step.get("timing"))
    as_needed = _format_optional(step.get("asNeededCodeableConcept"), concept_text, "only if needed for {}")
    return join(
        [
            join([amount, interval], " " if interval.startswith("every ") else ", "),
            *schedule,
            *(_format_optional(step.get(name), concept_text) for name in ("route", "site", "method")),
            as_needed or ("only if needed" if step.get("asNeededBoolean") else ""),
            _format_optional(step.get("maxDosePerAdministration"), quantity_text, "at most {} per dose"),
            _format_optional(step.get("maxDosePerPeriod"), _maximum_per_period, "at most {}"),
            _format_optional(step.get("maxDosePerLifetime"), quantity_text, "at most {} in a lifetime"),
            *(_required(concept_text(concept)) for concept in select(step, "additionalInstruction")),
        ]
    )
