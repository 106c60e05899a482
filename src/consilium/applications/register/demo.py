"""`consilium demo register`: a committed protocol, a changed primary outcome, and the public history."""

from __future__ import annotations

from datetime import date, timedelta
from typing import Any, Final

from consilium.appkit import Stage
from consilium.applications.register import client
from consilium.applications.register.cli import output
from consilium.applications.register.client import commitments
from consilium.applications.register.model import dates, registration
from consilium.applications.register.model.registration import Registration
from consilium.client import published_documents as documents

INSTITUTIONS: Final = ("North Hospital", "Ethics Committee", "Harbour Clinic", "Open Journal")
SPONSOR, COMMITTEE, OTHER, JOURNAL = range(4)
EXPECTED_ERRORS: Final = ("documents", "register")
"""The groups of the error codes that the demo shows."""
TITLE: Final = "Walking after a stroke"
PROTOCOL: Final = (
    b"Walking after a stroke. 120 people. Primary outcome: distance in 6 minutes, after 12 weeks."
)


async def tell(stage: Stage) -> None:
    """Run the demo, printing each step after it has happened."""
    sessions, narrator = stage.sessions, stage.teller
    sponsor, committee, _, journal = sessions
    today = dates.day_of(await sponsor.tip_ms())

    narrator.heading("A protocol is committed but not yet published")
    (submission,) = await client.enter(sponsor, [_registration(today, "12 weeks")])
    commitment = await client.commit(sponsor, "protocol", PROTOCOL, submission.trial)
    narrator.tell(
        f"{INSTITUTIONS[SPONSOR]}, a fictional hospital, registers a trial the day before it begins. The "
        "protocol stays confidential: the ledger has only a commitment to it."
    )
    (history,) = await client.look(committee.rpc, [submission.trial])
    matching_versions = commitments.versions_of(history, PROTOCOL, commitment.code)
    await client.approve(committee, submission.trial, commitment.version, today)
    narrator.tell(
        f"{INSTITUTIONS[COMMITTEE]} receives the file and its code, and verifies that it matches the "
        "commitment:"
    )
    narrator.answer(f"approved: version {matching_versions[0]}", True)

    narrator.heading("The primary outcome changes during the trial")
    changed_registration = _registration(today, "4 weeks", status="RECRUITING")
    await client.enter(sponsor, [changed_registration])
    narrator.tell(
        "The trial is recruiting, and the outcome is now measured after 4 weeks. The sponsor tries to "
        "withdraw the original registration:"
    )
    (history,) = await client.look(sponsor.rpc, [submission.trial])
    original_document = history.said(submission.version).version.document
    await stage.refused(documents.withdraw(sponsor, original_document or b""), *EXPECTED_ERRORS)

    narrator.heading("Anyone can see what was registered and when")
    (history,) = await client.find(journal.rpc, TITLE)
    narrator.tell(
        f"{INSTITUTIONS[JOURNAL]} looks the trial up on its own node. The registry reports facts without "
        "judging them:"
    )
    for sentence in output.sentences(history, history.facts) if history.facts else ():
        for line in sentence.splitlines():
            narrator.row(line)
    narrator.tell("After the trial, the protocol is published. An altered file is rejected:")
    await stage.refused(
        client.open(sponsor, submission.trial, commitment.version, PROTOCOL + b" ", "text/plain"),
        *EXPECTED_ERRORS,
    )
    await client.open(sponsor, submission.trial, commitment.version, PROTOCOL, "text/plain")
    narrator.answer("The original protocol is published, and everyone can see when it was committed.", True)


def _registration(today: date, time_frame: str, status: str = "NOT_YET_RECRUITING") -> Registration:
    protocol: dict[str, Any] = {
        "identificationModule": {"briefTitle": TITLE, "orgStudyIdInfo": {"id": "STROKE-1"}},
        "statusModule": {
            "overallStatus": status,
            "startDateStruct": {"date": (today + timedelta(days=1)).isoformat()},
            "lastUpdateSubmitDate": today.isoformat(),
        },
        "sponsorCollaboratorsModule": {"leadSponsor": {"name": INSTITUTIONS[SPONSOR]}},
        "designModule": {"enrollmentInfo": {"count": 120, "type": registration.ESTIMATED}},
        "outcomesModule": {
            "primaryOutcomes": [{"measure": "Distance walked in 6 minutes", "timeFrame": time_frame}]
        },
    }
    return registration.build_registration({"protocolSection": protocol})
