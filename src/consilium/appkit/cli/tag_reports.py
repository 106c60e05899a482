"""The output of the commands with which a person inspects or destroys the link to their enrolment tag."""

from __future__ import annotations

from typing import TYPE_CHECKING

from consilium.appkit.cli.output import Answer, table
from consilium.appkit.cli.timestamps import when

if TYPE_CHECKING:
    from consilium.client.operations.identity.enrolment_tags import TagReport

NO_LINK = (
    "No institution stores a link from your national identifier to this enrolment. If release ef180154 enrolled "
    "you with an identifier, any member can still compute that link, and no lookup is logged."
)


def lookups(report: TagReport) -> Answer:
    """List who looked the person up, and the institutions whose logs are missing from the list."""
    json_lookups = [
        {"time_ms": lookup.time_ms, "institution": lookup.institution.hex(), "asker": lookup.asker.hex()}
        for lookup in report.lookups
    ]
    unavailable_institutions = [fault.institution.hex() for fault in report.faults]
    json_value = {
        "linked": report.links > 0,
        "lookups": json_lookups,
        "not_answering": unavailable_institutions,
    }
    if not json_lookups and not unavailable_institutions:
        return Answer(json_value, "No institution has looked you up." if report.links else NO_LINK)
    rows = [(when(lookup.time_ms), lookup.institution.hex(), lookup.asker.hex()) for lookup in report.lookups]
    rows += [
        ("unknown", f"the log of {institution} is unavailable", "")
        for institution in unavailable_institutions
    ]
    return Answer(
        json_value, table("Lookups of your national identifier", ("time", "institution", "requester"), rows)
    )


def unlinked(links: int) -> Answer:
    """Report how many links from the person's identifier to an enrolment tag were destroyed."""
    message = "The link from your national identifier to this enrolment is destroyed." if links else NO_LINK
    return Answer({"destroyed": links}, message)
