"""The routes, permissions and staff role of the trials application."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Final

from consilium.appkit import Context, Job, Request, Role, Route, Routes
from consilium.applications.trials.routes import actions, worklist
from consilium.applications.trials.routes.settings import Settings


def _action(
    path: str,
    handler: Callable[[Context, Request], Awaitable[Any]],
    permission: str,
    summary: str,
    body: Any = None,
) -> Route:
    return Route("POST", path, handler, permission, summary, body=body, returns=actions.Done)


ROUTES: Final = Routes(
    permissions={
        "read": "Read the site's participants, their trial data and the volunteers.",
        "manage": "Record consent, and enrol, randomise or withdraw participants.",
        "enter": "Enter, correct and submit trial data.",
    },
    roles={"coordinator": Role("Trial coordinator", ("read", "manage", "enter"))},
    settings=Settings,
    jobs=(Job("ranks", worklist.RANK_INTERVAL_S, worklist.rank_participants),),
    statuses={
        "trials.unknown": 404,
        "trials.bad_book": 409,
        "trials.left": 409,
        "trials.locked": 409,
        "trials.assigned_already": 409,
        "trials.enrolled_already": 409,
    },
    routes=(
        Route(
            "GET",
            "participants",
            worklist.worklist,
            "read",
            "List the site's trials and participants.",
            returns=worklist.Worklist,
        ),
        Route(
            "GET",
            "participants/{id}",
            worklist.detail,
            "read",
            "Show a participant's visits and audit trail.",
            returns=worklist.Detail,
        ),
        Route(
            "GET",
            "recruitment",
            worklist.recruitment_lists,
            "read",
            "List volunteers and invited patients.",
            returns=worklist.Recruitment,
        ),
        Route(
            "POST",
            "trials/{id}/participants",
            actions.consent,
            "manage",
            "Record a new participant's consent.",
            body=actions.FirstConsent,
            returns=actions.Consented,
            status=201,
        ),
        Route(
            "POST",
            "participants/{id}/consent",
            actions.renew_consent,
            "manage",
            "Record a participant's consent to the current form.",
            body=actions.RenewedConsent,
            returns=actions.Consented,
        ),
        _action(
            "participants/{id}/enrolment", actions.enrol, "manage", "Enrol a participant.", actions.Enrolment
        ),
        _action(
            "participants/{id}/randomisation",
            actions.randomise,
            "manage",
            "Randomise a participant.",
            actions.Randomisation,
        ),
        _action("participants/{id}/withdrawal", actions.withdraw, "manage", "Withdraw a participant."),
        _action("participants/{id}/entries", actions.enter, "enter", "Enter values.", actions.Values),
        _action(
            "participants/{id}/corrections", actions.correct, "enter", "Correct a value.", actions.Correction
        ),
        _action("trials/{id}/submissions", actions.submit, "enter", "Submit new entries to the sponsor."),
    ),
)
