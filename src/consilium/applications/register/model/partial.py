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
"""The fields that describe only one download or version of a registration. A partial registration never takes them from
the previous version.
"""
NAMES: Final = ("measure", "name", "label", "facility", "id")
"""The fields that identify an item of a list."""
QUALIFIED: Final = ("date", "count")
"""The fields that a registration marks as actual or estimated. If a partial registration changes such a value, the
previous version's marker is not copied.
"""
OUTCOME_LISTS: Final = ("primaryOutcomes", "secondaryOutcomes", "otherOutcomes")

_SPACE: Final = re.compile(r"[ \t\r\n]+")


def mark_partial(registration: Registration, stated_empty: Iterable[str] = ()) -> Registration:
    """Mark a registration as partial. `stated_empty` has the paths of the lists that its source says are empty."""
    return msgspec.structs.replace(registration, is_partial=True, stated_empty=tuple(stated_empty))


def with_all_outcomes(registration: Registration) -> Registration:
    """Mark a registration as partial. If it lists any outcomes, its missing outcome lists count as empty."""
    outcome_lists = lean(msgspec.to_builtins(registration.outcomes))
    absent_lists = [name for name in OUTCOME_LISTS if outcome_lists and name not in outcome_lists]
    return mark_partial(registration, (f"protocolSection.outcomesModule.{name}" for name in absent_lists))


def fill_from_base(registration: Registration, base: Registration) -> Registration:
    """Return a partial registration with the other fields of `base`, and a complete one unchanged."""
    if not registration.is_partial:
        return registration
    inherited_fields = lean(msgspec.to_builtins(base))
    for path in (*OWN_FIELDS, *registration.stated_empty):
        _remove(inherited_fields, path.split("."))
    merged_json = _merged(lean(msgspec.to_builtins(registration)), inherited_fields)
    stated_empty = sorted({*registration.stated_empty, *base.stated_empty}) if base.is_partial else []
    return msgspec.convert(
        {**merged_json, "isPartial": base.is_partial, "statedEmpty": stated_empty}, Registration
    )


def adds_nothing(registration: Registration, base: Registration) -> bool:
    """Return whether a partial registration contains no information that `base` lacks."""
    merged_registration = fill_from_base(registration, base)
    if registration.day is None:
        status = msgspec.structs.replace(
            merged_registration.status, last_update_submit_date=base.status.last_update_submit_date
        )
        protocol = msgspec.structs.replace(merged_registration.protocol_section, status_module=status)
        merged_registration = msgspec.structs.replace(merged_registration, protocol_section=protocol)
    return merged_registration.is_same(base)


def _remove(json_value: Any, path: list[str]) -> None:
    for field_name in path[:-1]:
        json_value = json_value.get(field_name) if isinstance(json_value, dict) else None
    if isinstance(json_value, dict):
        json_value.pop(path[-1], None)


def _merged(partial_json: Any, base_json: Any) -> Any:
    if isinstance(partial_json, dict) and isinstance(base_json, dict):
        if any(
            field_name in partial_json and partial_json[field_name] != base_json.get(field_name)
            for field_name in QUALIFIED
        ):
            return partial_json
        return {
            **base_json,
            **{
                field_name: _merged(stated_value, base_json.get(field_name))
                for field_name, stated_value in partial_json.items()
            },
        }
    if isinstance(partial_json, list) and isinstance(base_json, list) and isinstance(partial_json[0], dict):
        return _merged_items(partial_json, base_json)
    return partial_json


def _merged_items(
    stated_items: list[dict[str, Any]], base_items: list[dict[str, Any]]
) -> list[dict[str, Any]]:
    """Fill in each list item from the matching item of the base version.

    If the items have names, the new list counts as complete: base items that it lacks are dropped.
    """
    if all(
        _name(stated_item) is None and any(_repeats(stated_item, base_item) for base_item in base_items)
        for stated_item in stated_items
    ):
        return base_items
    unmatched_items, merged_by_index = list(base_items), {}
    for index, stated_item in enumerate(stated_items):
        if (
            counterpart := next(
                (base_item for base_item in unmatched_items if _repeats(stated_item, base_item)), None
            )
        ) is not None:
            unmatched_items.remove(counterpart)
            merged_by_index[index] = counterpart
    for index, stated_item in enumerate(stated_items):
        if index not in merged_by_index:
            # Items without names can be matched only by their position.
            positional_match = [base_items[index]] if len(base_items) == len(stated_items) else []
            counterpart = next(
                iter(
                    positional_match
                    if _name(stated_item) is None
                    else (
                        base_item for base_item in unmatched_items if _name(base_item) == _name(stated_item)
                    )
                ),
                None,
            )
            merged_by_index[index] = stated_item if counterpart is None else _merged(stated_item, counterpart)
    return [merged_by_index[index] for index in range(len(stated_items))]


def _name(list_item: dict[str, Any]) -> Any:
    return next((list_item[name] for name in NAMES if name in list_item), None)


def _repeats(stated_item: dict[str, Any], base_item: dict[str, Any]) -> bool:
    """Return whether a base item matches every field of a partial record's item.

    The CSV download joins an outcome's fields with commas, so that form matches too.
    """
    if stated_item.keys() == {"measure"}:
        joined_text = ", ".join(
            base_item[name] for name in ("measure", "description", "timeFrame") if name in base_item
        )
        if _SPACE.sub("", joined_text) == _SPACE.sub("", stated_item["measure"]):
            return True
    return all(base_item.get(name) == value for name, value in stated_item.items())
