"""Build the names of the values in a REDCap export, so that its CSV and ODM files yield the same names.

A field's name is unique in its project, and an event's unique name includes its arm. A value is therefore named
`event/field`, followed by `[2]` from the second instance of a repeating event or instrument. Each choice of a checkbox
is a field of its own, such as `symptoms___3`.
"""

from __future__ import annotations

from typing import Final

from consilium.formats import strict

NAMESPACE: Final = "https://projectredcap.org"
EVENT: Final = "redcap_event_name"
INSTRUMENT: Final = "redcap_repeat_instrument"
INSTANCE: Final = "redcap_repeat_instance"
GROUP: Final = "redcap_data_access_group"
SURVEY_IDENTIFIER: Final = "redcap_survey_identifier"
LABELS: Final = {
    "Event Name": EVENT,
    "Repeat Instrument": INSTRUMENT,
    "Repeat Instance": INSTANCE,
    "Data Access Group": GROUP,
    "Survey Identifier": SURVEY_IDENTIFIER,
}
"""REDCap's own columns, by their headings in an export with labels. They follow the record id."""
FORM_STATUS_SUFFIX: Final = "_complete"


def name_of(event: str, field: str, instance: str) -> str:
    """Return a value's name. `event` and `instance` are empty if the project has none."""
    instance_suffix = "" if instance in ("", "1") else f"[{instance}]"
    return f"{event}/{field}{instance_suffix}" if event else f"{field}{instance_suffix}"


def report(field: str, text: str) -> None:
    """Tell the user that a REDCap data access group or survey identifier is not imported. Do nothing for any other
    field.
    """
    if field == GROUP and text:
        strict.note(
            f"The file has records of the data access group {text}. The group is not stored, and a record is "
            "imported only if its participant is at this site."
        )
    elif field == SURVEY_IDENTIFIER and text:
        strict.skipped(field)
