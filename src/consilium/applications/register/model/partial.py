"""Complete a partial registration with the fields that it does not mention.

A search result, a table or a request with `fields=` holds only some fields. Such a record is published as it is, with
`isPartial`, and readers take its other fields from the version before it. `portal/partial.ts` implements the same
rules for browsers.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any, Final

import msgspec

from consilium.applications.register.model.registration import Registration, lean

OWN_FIELDS: Final = (
    *("source", "derivedSection", "protocolSection.statusModule.lastUpdateSubmitDate"),
    *("isPartial", "statedEmpty"),
)
"""The fields that describe one copy or version, and are never inherited."""
NAMES: Final = ("measure", "name", "label", "facility", "id")
"""The fields that identify an item of a list."""
QUALIFIED: Final = ("date", "count")
"""A new date or count does not inherit whether the old one was actual or estimated."""
OUTCOME_LISTS: Final = ("primaryOutcomes", "secondaryOutcomes", "otherOutcomes")

_SPACE: Final = re.compile(r"[ \t\r\n]+")


def marked(found: Registration, stated_empty: Iterable[str] = ()) -> Registration:
    """Mark a registration as partial. `stated_empty` has the paths of the lists that its source says are empty."""
    return msgspec.structs.replace(found, is_partial=True, stated_empty=tuple(stated_empty))


def with_all_outcomes(found: Registration) -> Registration:
    """Mark a registration as partial, from a format that lists either all outcomes or none."""
    listed = lean(msgspec.to_builtins(found.outcomes))
    absent = [name for name in OUTCOME_LISTS if listed and name not in listed]
    return marked(found, (f"protocolSection.outcomesModule.{name}" for name in absent))


def filled(found: Registration, base: Registration) -> Registration:
    """Return a partial registration with the other fields of `base`, and a complete one unchanged."""
    if not found.is_partial:
        return found
    inherited = lean(msgspec.to_builtins(base))
    for path in (*OWN_FIELDS, *found.stated_empty):
        _remove(inherited, path.split("."))
    value = _merged(lean(msgspec.to_builtins(found)), inherited)
    stated_empty = sorted({*found.stated_empty, *base.stated_empty}) if base.is_partial else []
    return msgspec.convert({**value, "isPartial": base.is_partial, "statedEmpty": stated_empty}, Registration)


def adds_nothing(found: Registration, base: Registration) -> bool:
    """Return whether a partial registration only repeats what `base` says."""
    whole = filled(found, base)
    if found.day is None:
        status = msgspec.structs.replace(
            whole.status, last_update_submit_date=base.status.last_update_submit_date
        )
        protocol = msgspec.structs.replace(whole.protocol_section, status_module=status)
        whole = msgspec.structs.replace(whole, protocol_section=protocol)
    return whole.is_same(base)


def _remove(value: Any, path: list[str]) -> None:
    for name in path[:-1]:
        value = value.get(name) if isinstance(value, dict) else None
    if isinstance(value, dict):
        value.pop(path[-1], None)


def _merged(stated: Any, base: Any) -> Any:
    if isinstance(stated, dict) and isinstance(base, dict):
        if any(name in stated and stated[name] != base.get(name) for name in QUALIFIED):
            return stated
        return {**base, **{name: _merged(one, base.get(name)) for name, one in stated.items()}}
    if isinstance(stated, list) and isinstance(base, list) and isinstance(stated[0], dict):
        return _merged_items(stated, base)
    return stated


def _merged_items(stated: list[dict[str, Any]], base: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Complete each item from its counterpart. A list that names its items is complete, and replaces the old one."""
    if all(_name(one) is None and any(_repeats(one, other) for other in base) for one in stated):
        return base
    left, found = list(base), {}
    for place, one in enumerate(stated):
        if (same := next((other for other in left if _repeats(one, other)), None)) is not None:
            left.remove(same)
            found[place] = same
    for place, one in enumerate(stated):
        if place not in found:
            # Items without names can be matched only by their position.
            unnamed = [base[place]] if len(base) == len(stated) else []
            same = next(
                iter(unnamed if _name(one) is None else (o for o in left if _name(o) == _name(one))), None
            )
            found[place] = one if same is None else _merged(one, same)
    return [found[place] for place in range(len(stated))]


def _name(item: dict[str, Any]) -> Any:
    return next((item[name] for name in NAMES if name in item), None)


def _repeats(stated: dict[str, Any], item: dict[str, Any]) -> bool:
    """Return whether an item has all the stated fields. The CSV download joins an outcome's fields with commas."""
    if stated.keys() == {"measure"}:
        joined = ", ".join(item[name] for name in ("measure", "description", "timeFrame") if name in item)
        if _SPACE.sub("", joined) == _SPACE.sub("", stated["measure"]):
            return True
    return all(item.get(name) == value for name, value in stated.items())
