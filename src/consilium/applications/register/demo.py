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
    sessions, teller = stage.sessions, stage.teller
    sponsor, committee, _, journal = sessions
    today = dates.day_of(await sponsor.tip_ms())

    teller.heading("A protocol is committed but not yet published")
    (taken,) = await client.enter(sponsor, [_registration(today, "12 weeks")])
    closed = await client.commit(sponsor, "protocol", PROTOCOL, taken.trial)
    teller.tell(
        f"{INSTITUTIONS[SPONSOR]}, a fictional hospital, registers a trial the day before it begins. The "
        "protocol stays confidential: the ledger has only a commitment to it."
    )
    (known,) = await client.look(committee.rpc, [taken.trial])
    fits = commitments.versions_of(known, PROTOCOL, closed.code)
    await client.approve(committee, taken.trial, closed.version, today)
    teller.tell(
        f"{INSTITUTIONS[COMMITTEE]} receives the file and its code, and verifies that it matches the "
        "commitment:"
    )
    teller.answer(f"approved: version {fits[0]}", True)

    teller.heading("The primary outcome changes during the trial")
    later = _registration(today, "4 weeks", status="RECRUITING")
    await client.enter(sponsor, [later])
    teller.tell(
        "The trial is recruiting, and the outcome is now measured after 4 weeks. The sponsor tries to "
        "withdraw the original registration:"
    )
    (known,) = await client.look(sponsor.rpc, [taken.trial])
    first = known.said(taken.version).version.document
    await stage.refused(documents.withdraw(sponsor, first or b""), *EXPECTED_ERRORS)

    teller.heading("Anyone can see what was registered and when")
    (known,) = await client.find(journal.rpc, TITLE)
    teller.tell(
        f"{INSTITUTIONS[JOURNAL]} looks the trial up on its own node. The registry reports facts without "
        "judging them:"
    )
    for sentence in output.sentences(known, known.facts) if known.facts else ():
        for line in sentence.splitlines():
            teller.row(line)
    teller.tell("After the trial, the protocol is published. An altered file is rejected:")
    await stage.refused(
        client.open(sponsor, taken.trial, closed.version, PROTOCOL + b" ", "text/plain"), *EXPECTED_ERRORS
    )
    await client.open(sponsor, taken.trial, closed.version, PROTOCOL, "text/plain")
    teller.answer("The original protocol is published, and everyone can see when it was committed.", True)


def _registration(today: date, when: str, status: str = "NOT_YET_RECRUITING") -> Registration:
    value: dict[str, Any] = {
        "identificationModule": {"briefTitle": TITLE, "orgStudyIdInfo": {"id": "STROKE-1"}},
        "statusModule": {
            "overallStatus": status,
            "startDateStruct": {"date": (today + timedelta(days=1)).isoformat()},
            "lastUpdateSubmitDate": today.isoformat(),
        },
        "sponsorCollaboratorsModule": {"leadSponsor": {"name": INSTITUTIONS[SPONSOR]}},
        "designModule": {"enrollmentInfo": {"count": 120, "type": registration.ESTIMATED}},
        "outcomesModule": {
            "primaryOutcomes": [{"measure": "Distance walked in 6 minutes", "timeFrame": when}]
        },
    }
    return registration.build_registration({"protocolSection": value})
