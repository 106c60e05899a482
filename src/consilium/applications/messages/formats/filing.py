"""Convert a message to the FHIR Communication that is filed in the chart."""

from __future__ import annotations

import base64
from collections.abc import Collection, Sequence
from datetime import UTC, datetime
from typing import Any, Final, Literal

from consilium.appkit import filing, sensitive_terms, sensitivity
from consilium.applications.messages.model import Message, Thread
from consilium.client import IDENTITY_SYSTEM
from consilium.contracts.api import classes
from consilium.formats import secret_codes

Category = Literal[
    "general",
    "psychiatry",
    "substance-use",
    "hiv",
    "reproductive",
    "genetics",
    "violence",
    "adolescent-confidential",
    "restricted",
]

_CODE_SYSTEMS: Final = "http://terminology.hl7.org/CodeSystem"


def categories_in(thread: Thread, messages: Sequence[Message]) -> list[str]:
    """Return the sensitivity categories whose keywords occur anywhere in a thread.

    They apply to each of its messages, because an answer such as "It is positive" has no keyword of its own.
    """
    texts = [thread.subject, thread.medication]
    for message in messages:
        texts += [message.text, *(attachment.name for attachment in message.attachments)]
    category_codes = {code for text in texts for code in sensitive_terms.categories_in(text)}
    return [classes.NAMES[code] for code in sorted(category_codes)]


def communication(
    thread: Thread, team_name: str, message: Message, contents: Sequence[bytes], categories: Collection[str]
) -> dict[str, Any]:
    """Return a message as a FHIR Communication. `contents` holds the bytes of its attachments.

    A prescription's code lets anyone collect the medicine, so it is removed from the texts.
    """
    patient_reference, writer = {"reference": f"Patient/{thread.patient}"}, message.writer
    writer_reference = {
        "type": "Practitioner" if writer.capacity == "staff" else "RelatedPerson",
        "identifier": {"system": IDENTITY_SYSTEM, "value": writer.id},
        "display": writer.name
        if writer.capacity == "staff"
        else f"{writer.name} ({writer.capacity})".strip(),
    }
    category_codes = {code for code, name in classes.NAMES.items() if name in categories}
    payload: list[dict[str, Any]] = []
    if thread.medication and message.number == 1:
        payload.append({"contentString": f"Refill request: {_without_codes(thread.medication)}"})
    if message.text.strip():
        payload.append({"contentString": _without_codes(message.text)})
    for attachment, content in zip(message.attachments, contents, strict=True):
        attachment_fields = {
            "contentType": attachment.media_type,
            "title": _without_codes(attachment.name),
            "size": attachment.size,
        }
        payload.append(
            {"contentAttachment": {**attachment_fields, "data": base64.b64encode(content).decode()}}
        )
    return {
        "resourceType": "Communication",
        "id": f"{thread.id}-{message.number}",
        "meta": {"security": sensitivity.security_labels(category_codes)},
        "status": "completed",
        "medium": [{"coding": [{"system": f"{_CODE_SYSTEMS}/v3-ParticipationMode", "code": "ONLINEWRIT"}]}],
        "subject": patient_reference,
        "topic": {"text": _without_codes(thread.subject)},
        "sent": datetime.fromtimestamp(message.sent_ms / 1000, UTC).isoformat(timespec="milliseconds"),
        "sender": patient_reference
        if writer.capacity == "patient"
        else {key: field_value for key, field_value in writer_reference.items() if field_value},
        "recipient": [
            patient_reference if writer.capacity == "staff" else {"type": "CareTeam", "display": team_name}
        ],
        "payload": payload,
    }


def _without_codes(text: str) -> str:
    return secret_codes.redact(text, filing.REMOVED_CODE)
