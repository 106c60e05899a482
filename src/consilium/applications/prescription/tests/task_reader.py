"""A reader that the tests use to inspect FHIR Task resources."""

from __future__ import annotations

from typing import Final
from zoneinfo import ZoneInfo

from consilium.applications.prescription.errors import BAD_DOCUMENT
from consilium.applications.prescription.formats.fhir import Task, _party_identifiers, _referenced_names
from consilium.applications.prescription.formats.fhir_values import document_of, member_of

EXPIRY_DATE_URL: Final = "https://gematik.de/fhir/erp/StructureDefinition/GEM_ERP_EX_ExpiryDate"

SECRET_SUFFIXES: Final = ("AccessCode", "Secret")
"""The suffixes of identifier systems whose values are access tokens for a national service and not identifiers."""


def read_task(raw: bytes) -> Task:
    """Parse the only Task in a document.

    Raises Refused `prescription.bad_document`, `prescription.bad_member`, `bundle.*`.
    """
    document = document_of(raw)
    task_resources = document.of("Task")
    if len(task_resources) != 1:
        raise BAD_DOCUMENT(f"the document has {len(task_resources)} Tasks instead of one")
    task = member_of(task_resources[0].value, "Task")
    end_dates = [
        extension["valueDate"]
        for extension in task["extension"]
        if extension["url"].text() == EXPIRY_DATE_URL
    ]
    end_dates.append(task["restriction"]["period"]["end"])
    last_day = next(
        (day for end_date in end_dates if (day := end_date.day(ZoneInfo("UTC"), last=True)) is not None), None
    )
    task_identifiers = [
        name for name in task["identifier"].names() if not name.partition("|")[0].endswith(SECRET_SUFFIXES)
    ]
    names = (*_referenced_names(document, task_resources[0], task["focus"]), *task_identifiers)
    return Task(
        id=task["id"].text(),
        status=task["status"].text(),
        text=task["code"]["text"].text(),
        prescriptions=tuple(dict.fromkeys(names)),
        requester=_party_identifiers(document, task_resources[0], task["requester"]),
        owner=_party_identifiers(document, task_resources[0], task["owner"]),
        last_day=last_day,
    )
