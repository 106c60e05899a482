"""The trial coordinator of `consilium demo`, and a blinded trial with participants at every stage."""

from __future__ import annotations

import asyncio
from typing import Any, Final

import msgspec

from consilium.appkit import DemoNetwork, DemoRole, DemoSite
from consilium.applications.trials import client
from consilium.applications.trials.client import recruiting
from consilium.applications.trials.contract.documents import Kind
from consilium.applications.trials.contract.trial import Design, Drawing
from consilium.applications.trials.database.store import SiteLog
from consilium.client import consent
from consilium.contracts.api import DAY_MS

ROLE: Final = "trial-coordinator"
ROLES: Final = (
    DemoRole(
        name=ROLE,
        person="Hana Novak",
        site=DemoSite.HOSPITAL,
        page="participants",
        staff_roles=("trials.coordinator",),
        title={"en": "Trial coordinator", "de": "Studienkoordination"},
        description={
            "en": "Record consent, enrol and randomise participants, and enter their visits without seeing an arm.",
            "de": "Erfassen Sie Einwilligungen, Einschlüsse und Visiten, ohne den Studienarm zu sehen.",
        },
    ),
)

TITLE: Final = "REST-2: a sleep aid for adults"
ITEMS: Final = ("Sleep per night (hours)", "Insomnia Severity Index", "Weight (kg)")
STUDY: Final = {
    "title": TITLE,
    "strata": ["Under 65", "65 or older"],
    "visits": [
        {"name": "Baseline", "day": 0, "window_days": 3, "items": ITEMS},
        {"name": "Week 4", "day": 28, "window_days": 5, "items": ITEMS[:2]},
        {"name": "Week 12", "day": 84, "window_days": 7, "items": ITEMS},
    ],
}
CRITERIA: Final = {
    "title": TITLE,
    "about": "12 weeks and 3 visits. You receive either the study medication or a placebo.",
    "who": {"age": {"from": 18}},
}
FIRST_FORM: Final = b"I take part in REST-2. I can withdraw at any time, without giving a reason."
SECOND_FORM: Final = FIRST_FORM + b" I know that the medication can cause drowsiness in the morning."
RECONSENT_DAYS: Final = 14
PARTICIPANTS: Final = (
    # The name, the steps that are done, and the baseline values.
    ("Ingrid Halvorsen", ("enrolment", "randomisation"), ("5.5", "19", "68.2")),
    ("Tomasz Wrona", ("enrolment", "randomisation", "consent"), ("4.5", "22", "91.0")),
    ("Amara Diallo", ("enrolment", "randomisation", "consent"), ("6",)),
    ("Luis Ferreira", ("enrolment", "consent"), ()),
    ("Mei Tanaka", ("consent",), ()),
    ("Oliver Brandt", ("enrolment", "randomisation", "withdrawal"), ("5", "17", "77.4")),
)


async def seed(demo: DemoNetwork) -> None:
    """Start a trial, recruit for it, and amend its consent form."""
    sponsor, statistician = demo.session(DemoSite.UNIVERSITY), demo.session(DemoSite.PHARMACY)
    trial_id = await _begin(demo)
    await demo.configure(DemoSite.HOSPITAL, {"studies": {trial_id.hex(): STUDY}})
    await _recruit(demo, trial_id)
    consent_responses = await _enrol_all(demo, trial_id)
    await _post(demo, f"trials/{trial_id.hex()}/submissions")
    await _approve(demo, trial_id, "form", SECOND_FORM)
    await client.enforce(sponsor, trial_id, 2, again_by_ms=await sponsor.tip_ms() + RECONSENT_DAYS * DAY_MS)
    for (name, steps, _), consent_response in zip(PARTICIPANTS, consent_responses, strict=True):
        if "consent" in steps:
            await _post(
                demo,
                f"participants/{consent_response['id']}/consent",
                {"form": 2, "code": consent_response["code"]},
            )
        elif "withdrawal" in steps:
            await _post(demo, f"participants/{consent_response['id']}/withdrawal")
        else:
            label = {"en": f"The participant code of {name}", "de": f"Der Teilnahmecode von {name}"}
            demo.show_code(ROLE, label, consent_response["code"])
    await client.assign(statistician, trial_id)


async def _post(demo: DemoNetwork, path: str, body: Any = None) -> Any:
    return await demo.request(ROLE, "POST", f"/apps/trials/{path}", body)


async def _begin(demo: DemoNetwork) -> bytes:
    sponsor, site, statistician, committee = map(demo.session, DemoSite)
    statistician_id = statistician.identity
    design = Design([1, 1], [4, 6], 2, 60)
    randomisation_setup = Drawing(
        design,
        [sponsor.identity, committee.identity],
        statistician_id,
        statistician_id,
        statistician_id,
        True,
    )
    trial_id, _ = await client.begin(sponsor, committee.identity, randomisation_setup, numbered=False)
    await asyncio.gather(
        client.admit(sponsor, trial_id, site.identity, statistician.identity),
        _approve(demo, trial_id, "protocol", TITLE.encode()),
        _approve(demo, trial_id, "form", FIRST_FORM),
        client.commit(sponsor, trial_id),
        client.commit(committee, trial_id),
    )
    await client.draw(statistician, trial_id)
    return trial_id


async def _approve(demo: DemoNetwork, trial_id: bytes, document_kind: Kind, content: bytes) -> None:
    version, _ = await client.submit(demo.session(DemoSite.UNIVERSITY), trial_id, document_kind, content)
    await client.approve(demo.session(DemoSite.INSURER), trial_id, document_kind, version)


async def _enrol_all(demo: DemoNetwork, trial_id: bytes) -> list[dict[str, str]]:
    """Enrol the participants one after the other, because each request locks the trial's log."""
    consent_responses = []
    for name, steps, baseline in PARTICIPANTS:
        consent_response = await _post(
            demo, f"trials/{trial_id.hex()}/participants", {"name": name, "form": 1}
        )
        for step in ("enrolment", "randomisation"):
            if step in steps:
                await _post(demo, f"participants/{consent_response['id']}/{step}", {})
        if values := {f"Baseline/{item}": value for item, value in zip(ITEMS, baseline, strict=False)}:
            await _post(demo, f"participants/{consent_response['id']}/entries", {"values": values})
        consent_responses.append(consent_response)
    return consent_responses


async def _recruit(demo: DemoNetwork, trial_id: bytes) -> None:
    """Invite some patients who allow recruitment, and let one of them volunteer."""
    site, invited_patients = demo.session(DemoSite.HOSPITAL), demo.patients[-3:]
    criteria_digest = await recruiting.publish(
        demo.session(DemoSite.UNIVERSITY), trial_id, msgspec.json.encode(CRITERIA)
    )
    await asyncio.gather(
        *(
            consent.grant(
                patient.session, site.identity, [recruiting.SCREENING_PURPOSE], not_after_ms=consent.FOREVER
            )
            for patient in invited_patients
        )
    )
    async with SiteLog.of_trial(demo.database(DemoSite.HOSPITAL), trial_id) as log:
        await client.invite(site, criteria_digest, [patient.account for patient in invited_patients], log)
        volunteer = next(
            patient for patient in invited_patients if patient.account in recruiting.already_invited(log)
        )
    invitation = await recruiting.invitation_to(volunteer.session, trial_id)
    await client.answer(volunteer.session, invitation, f"{volunteer.name}, 555-0142, after 5 pm")
