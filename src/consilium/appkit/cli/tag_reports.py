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
    lines = [
        {"time_ms": one.time_ms, "institution": one.institution.hex(), "asker": one.asker.hex()}
        for one in report.lookups
    ]
    silent = [one.institution.hex() for one in report.faults]
    value = {"linked": report.links > 0, "lookups": lines, "not_answering": silent}
    if not lines and not silent:
        return Answer(value, "No institution has looked you up." if report.links else NO_LINK)
    rows = [(when(one.time_ms), one.institution.hex(), one.asker.hex()) for one in report.lookups]
    rows += [("unknown", f"the log of {one} is unavailable", "") for one in silent]
    return Answer(
        value, table("Lookups of your national identifier", ("time", "institution", "requester"), rows)
    )


def unlinked(links: int) -> Answer:
    """Report the number of links that were destroyed."""
    told = "The link from your national identifier to this enrolment is destroyed." if links else NO_LINK
    return Answer({"destroyed": links}, told)
