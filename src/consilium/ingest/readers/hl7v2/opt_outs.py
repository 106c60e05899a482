"""Convert a withdrawal of sharing to a FHIR Consent, if the sender's profile says which field carries it.

No field counts by default, because senders fill PD1-12 with default values and disagree about its meaning.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from consilium.formats.us_core.missing_data import LOINC, coded
from consilium.ingest.consent.terminology import POLICY_RULE, SCOPE
from consilium.ingest.readers.hl7v2.drafts import Draft
from consilium.ingest.readers.hl7v2.identity import ResourceKey
from consilium.ingest.readers.hl7v2.messages import ParsedMessage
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
    """Yield the Consent of a withdrawal that the profile describes. Report any other withdrawal as unconverted."""
    if any(_meets(message, rule) for rule in message.profile.opt_out_when):
        consent = {
            "resourceType": "Consent",
            "status": "active",
            "scope": coded(SCOPE, "patient-privacy"),
            "category": [coded(LOINC, "59284-0")],
            "policyRule": coded(POLICY_RULE, "OPTOUT"),
            "provision": {"type": "deny"},
        }
        yield Draft(consent, ResourceKey(("opt-out",)), [message.header])
        return
    for con in message.all("CON"):
        may_concern_sharing = (
            _counts(message, con) or not con.peek(2, 0) or _SHARING_WORDS.search(con.peek(2, 0))
        )
        if may_concern_sharing and con.peek(11).upper() in _RESTRICTING_STATUSES:
            con.drop(NOT_APPLIED)
    for arv in message.all("ARV"):
        if _counts(message, arv) and arv.peek(3).upper() == "OO":
            arv.drop(NOT_APPLIED)


def _meets(message: ParsedMessage, rule: str) -> bool:
    position, _, value = rule.partition("=")
    field, _, component = position[4:].partition(".")
    return any(
        segment.peek(int(field), int(component or 1), repetition).upper() == value.strip().upper()
        for segment in message.all(position[:3])
        if _counts(message, segment)
        for repetition in segment.repetitions(int(field))
    )


def _counts(message: ParsedMessage, segment: Segment) -> bool:
    """Return False for a consent to something else, such as surgery, and for a restriction that is being deleted."""
    if segment.name == "CON":
        sharing_type = message.profile.sharing_consent_type or _RELEASE_OF_INFORMATION
        return segment.peek(2).upper().zfill(3) == sharing_type.upper().zfill(3)
    return segment.name != "ARV" or segment.peek(2).upper() != "D"
