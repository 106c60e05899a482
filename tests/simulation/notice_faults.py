"""Inject a fault into the inbox, run a short story, and print the broken invariant and the number of the last step.

Usage: `python -m tests.simulation.notice_faults FAULT`. The simulator needs a process of its own.
"""

import json
import sys
from dataclasses import replace
from unittest.mock import patch

from consilium.gateway.workflows.inbox.delivery import Delivery
from consilium.gateway.workflows.inbox.reader import NoticeReader
from consilium.testkit.simulation.runner import run_story

RESULT = {"action": "notices.ReportResult", "clinician": "Grey", "patient": "Ada", "category": "general"}
RESULT |= {"urgency": "critical", "route": "FHIR"}
STEPS = [
    {"action": "people.Hire", "name": "Grey", "employer": "North"},
    {"action": "people.Hire", "name": "House", "employer": "South"},
    {"action": "people.Enrol", "name": "Ada", "hospital": "North"},
    {
        "action": "consents.Grant",
        "name": "consent",
        "patient": "Ada",
        "grantee": "South",
        "scope": "all",
        "days": 30,
    },
    {"action": "notices.Register", "clinician": "House", "patient": "Ada"},
    RESULT | {"marker": "zqbbbbbbbbqz"},
    {"action": "notices.StopOrResume", "patient": "Ada", "hospital": "South", "is_stopped": True},
    RESULT | {"marker": "zqccccccccqz"},
]


def lose_the_followers_notice():
    return patch.object(Delivery, "_add", lambda *arguments: None)


def ignore_the_patients_stop():
    look_up = NoticeReader.situation

    async def without_stop(*arguments):
        return replace(await look_up(*arguments), is_stopped=False)

    return patch.object(NoticeReader, "situation", without_stop)


if __name__ == "__main__":
    with globals()[sys.argv[1]]():
        outcome = run_story(1, STEPS)
    print(json.dumps([outcome.invariant, len(outcome.sentences)]))
    print(outcome.describe(), file=sys.stderr)
