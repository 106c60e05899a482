"""`consilium demo register`: a protocol that nobody reads yet, an outcome that changes, and what anybody sees."""

from __future__ import annotations

from datetime import date, timedelta
from typing import Any, Final

from consilium.appkit import Stage
from consilium.applications.register import client
from consilium.applications.register.cli import output
from consilium.applications.register.model import dates, registration
from consilium.applications.register.model.registration import Registration
from consilium.applications.register.operations import commitments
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
    """The whole story. Each sentence is printed after its act."""
    sessions, teller = stage.sessions, stage.teller
    sponsor, committee, _, journal = sessions
    today = dates.day_of(await sponsor.tip_ms())

    teller.heading("A protocol stands, and nobody reads it yet")
    (taken,) = await client.enter(sponsor, [_registration(today, "12 weeks")])
    closed = await client.commit(sponsor, "protocol", PROTOCOL, taken.trial)
    teller.tell(
        f"{INSTITUTIONS[SPONSOR]}, an invented hospital, enters a trial the day before it begins. Its protocol "
        "stays in the house: the ledger has a commitment to it."
    )
    (known,) = await client.look(committee.rpc, [taken.trial])
    fits = commitments.versions_of(known, PROTOCOL, closed.code)
    await client.approve(committee, taken.trial, closed.version, today)
    teller.tell(f"{INSTITUTIONS[COMMITTEE]} was given the file and its code. It is the very one:")
    teller.answer(f"approved: version {fits[0]}", True)

    teller.heading("The question changes on the way")
    later = _registration(today, "4 weeks", status="RECRUITING")
    await client.enter(sponsor, [later])
    teller.tell(
        "The trial is recruiting, and now it measures after 4 weeks. The sponsor tries to withdraw what it said first:"
    )
    (known,) = await client.look(sponsor.rpc, [taken.trial])
    first = known.said(taken.version).version.document
    await stage.refused(documents.withdraw(sponsor, first or b""), *EXPECTED_ERRORS)

    teller.heading("Anybody sees what was said when")
    (known,) = await client.find(journal.rpc, TITLE)
    teller.tell(
        f"{INSTITUTIONS[JOURNAL]} looks the trial up at its own node. These are facts, and no judgement:"
    )
    for sentence in output.sentences(known, known.facts) if known.facts else ():
        for line in sentence.splitlines():
            teller.row(line)
    teller.tell("After the trial the protocol is published. Another one does not pass for it:")
    await stage.refused(
        client.open(sponsor, taken.trial, closed.version, PROTOCOL + b" ", "text/plain"), *EXPECTED_ERRORS
    )
    await client.open(sponsor, taken.trial, closed.version, PROTOCOL, "text/plain")
    teller.answer("The right one is open, and everybody sees since when it stood.", True)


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
    return registration.made({"protocolSection": value})
