"""Registrations of invented trials, in the form of the registry's API."""

from __future__ import annotations

import json
import random
from datetime import date, timedelta
from typing import Any

from consilium.applications.register.model import registration
from consilium.applications.register.model.facts import RecordedRegistration
from consilium.applications.register.model.registration import STATUSES, Registration

PAIN = {"measure": "Pain on a 0-10 scale", "timeFrame": "12 weeks"}
WALK = {"measure": "Distance walked in 6 minutes", "timeFrame": "12 weeks"}
SAID_MS = 1_700_000_000_000


def study(
    *,
    number: str = "NCT99000001",
    status: str = "NOT_YET_RECRUITING",
    start: str = "2022-03-01",
    kind: str = "ACTUAL",
    registered: str = "2022-01-10",
    updated: str = "2022-01-10",
    completion: str = "",
    people: int | None = 120,
    primary: Any = (PAIN,),
    secondary: Any = (WALK,),
    title: str = "Walking after hip surgery",
    **more: Any,
) -> dict[str, Any]:
    """As the API gives it."""
    return {
        "protocolSection": {
            "identificationModule": {"nctId": number, "briefTitle": title, "orgStudyIdInfo": {"id": "HIP-1"}},
            "statusModule": {
                "overallStatus": status,
                "startDateStruct": {"date": start, "type": kind},
                "primaryCompletionDateStruct": {"date": completion},
                "studyFirstSubmitDate": registered,
                "lastUpdateSubmitDate": updated,
            },
            "sponsorCollaboratorsModule": {"leadSponsor": {"name": "North Hospital", "class": "OTHER"}},
            "designModule": {"enrollmentInfo": {"count": people, "type": "ESTIMATED"}},
            "outcomesModule": {"primaryOutcomes": list(primary), "secondaryOutcomes": list(secondary)},
            **more,
        }
    }


def made(**said: Any) -> Registration:
    return registration.build_registration(study(**said))


def heard(*registrations: Registration, said_ms: int = SAID_MS) -> list[RecordedRegistration]:
    """Said one after the other."""
    return [
        RecordedRegistration(version, said_ms + version, one) for version, one in enumerate(registrations, 1)
    ]


def published(said: list[RecordedRegistration]) -> list[dict[str, Any]]:
    """What browsers read of them."""
    return [
        {
            "version": one.version,
            "saidMs": one.said_ms,
            "registration": json.loads(registration.to_json(one.registration)),
        }
        for one in said
    ]


def drawn(chance: random.Random) -> list[RecordedRegistration]:
    """A history that nobody thought of: each field is of a few, so that versions meet."""

    def day(first: str) -> str:
        found = (date.fromisoformat(first) + timedelta(days=chance.choice((0, 1, 30, 400)))).isoformat()
        return chance.choice((found, found, found[:7], found[:4], ""))

    def outcomes() -> list[dict[str, str]]:
        measures = (
            "Pain on a 0-10 scale",
            "Pain on a 0-10 skale",
            "Days in hospital",
            "pain  on a 0-10\nscale",
        )
        return [
            {
                "measure": chance.choice(measures),
                "timeFrame": chance.choice(("4 weeks", "12 weeks", "")),
                "description": chance.choice(("", "", "As the patient says")),
            }
            for _ in range(chance.randrange(4))
        ]

    return heard(
        *(
            registration.build_registration(
                study(
                    number=chance.choice(("NCT99000001", "NCT99000001", "")),
                    status=chance.choice([*STATUSES, ""]),
                    start=day("2022-03-01"),
                    kind=chance.choice(("ACTUAL", "ESTIMATED", "")),
                    registered=day("2022-01-31"),
                    updated=day("2022-02-28"),
                    completion=day("2022-12-31"),
                    people=chance.choice((None, 0, 120)),
                    primary=outcomes(),
                    secondary=outcomes(),
                    title=chance.choice(("Walking", "Walking\nafter surgery", "Walking after surgery")),
                )
            )
            for _ in range(chance.randint(1, 4))
        )
    )
