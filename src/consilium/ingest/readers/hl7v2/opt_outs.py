"""Convert a choice about sharing to a FHIR Consent, if the sender's profile says which field carries it.

No field counts by default, because senders fill PD1-12 with default values and disagree about its meaning.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Any, Final

from consilium.formats.us_core.missing_data import LOINC, coded
from consilium.ingest.consent.terminology import ACT_REASON, POLICY_RULE, SCOPE
from consilium.ingest.readers.hl7v2.drafts import Draft
from consilium.ingest.readers.hl7v2.identity import ResourceKey
from consilium.ingest.readers.hl7v2.messages import ParsedMessage
from consilium.ingest.readers.hl7v2.syntax import times
from consilium.ingest.readers.hl7v2.syntax.segments import Segment

_RELEASE_OF_INFORMATION: Final = "001"
_SHARING_WORDS: Final = re.compile(
    r"release of|disclos|shar(e|ing)|information exchange|\b(hie|roi)\b", re.IGNORECASE
)
_RESTRICTING_STATUSES: Final = ("L", "R", "X")
"""The codes in CON-11 for a limited, a refused and a rescinded consent."""
NOT_APPLIED: Final = (
    "the patient restricts sharing, but other institutions may still read: record her choice, and set "
    "`opt_out_when` in the sender's profile"
)


def drafts(message: ParsedMessage) -> Iterator[Draft]:
    """Yield the Consent of a choice that the profile describes. Report any other withdrawal as unconverted."""
    if segments := _matching_segments(message, message.profile.opt_out_when):
        yield _draft(message, segments, "OPTOUT", {"type": "deny"})
        return
    restrictions = [
        con
        for con in message.all("CON")
        if (_counts(message, con) or not con.peek(2, 0) or _SHARING_WORDS.search(con.peek(2, 0)))
        and con.peek(11).upper() in _RESTRICTING_STATUSES
    ]
    restrictions += [
        arv for arv in message.all("ARV") if _counts(message, arv) and arv.peek(3).upper() == "OO"
    ]
    for segment in restrictions:
        segment.drop(NOT_APPLIED)
    if not restrictions and (segments := _matching_segments(message, message.profile.opt_in_when)):
        provision = {"type": "permit", "purpose": [{"system": ACT_REASON, "code": "TREAT"}]}
        yield _draft(message, segments, "OPTIN", provision)


def _draft(
    message: ParsedMessage, segments: Sequence[Segment], rule: str, provision: dict[str, Any]
) -> Draft:
    """Return a choice's Consent. Its date is the decision's or the discussion's, and never the message's."""
    consent: dict[str, Any] = {
        "resourceType": "Consent",
        "status": "active",
        "scope": coded(SCOPE, "patient-privacy"),
        "category": [coded(LOINC, "59284-0")],
        "policyRule": coded(POLICY_RULE, rule),
        "provision": provision,
    }
    dated_fields = [
        (times.time_ms(con, field) or 0, con, field)
        for con in segments
        if con.name == "CON"
        for field in [13 if con.peek(13) else 12]
    ]
    if dated_fields:
        _, con, field = max(dated_fields, key=lambda dated_field: dated_field[0])
        if date_time := times.moment(con, field):
            consent["dateTime"] = date_time
    # Both choices have one key, so that the chart shows the newer one.
    return Draft(consent, ResourceKey(("opt-out",)), [message.header])


def _matching_segments(message: ParsedMessage, rules: Sequence[str]) -> list[Segment]:
    segments = []
    for rule in rules:
        position, _, value = rule.partition("=")
        field, _, component = position[4:].partition(".")
        segments += [
            segment
            for segment in message.all(position[:3])
            if _counts(message, segment)
            for repetition in segment.repetitions(int(field))
            if segment.peek(int(field), int(component or 1), repetition).upper() == value.strip().upper()
        ]
    return segments


def _counts(message: ParsedMessage, segment: Segment) -> bool:
    """Return False for a consent to something else, such as surgery, and for a restriction that is being deleted."""
    if segment.name == "CON":
        sharing_type = message.profile.sharing_consent_type or _RELEASE_OF_INFORMATION
        return segment.peek(2).upper().zfill(3) == sharing_type.upper().zfill(3)
    return segment.name != "ARV" or segment.peek(2).upper() != "D"
