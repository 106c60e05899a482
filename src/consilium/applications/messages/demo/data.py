"""The messages application's data in `consilium demo`: a care team, its inbox, and a health tip."""

from __future__ import annotations

import asyncio
from typing import Final

from consilium.appkit import DemoNetwork, DemoPatient, DemoRole, DemoSite, LazyStore
from consilium.applications.messages import client
from consilium.applications.messages.database import teams
from consilium.applications.messages.model import Opening
from consilium.applications.messages.routes.access import SCHEMA_MODULE
from consilium.client import new_id

ROLE: Final = "care-team"
ROLES: Final = (
    DemoRole(
        name=ROLE,
        title={"en": "Care team", "de": "Behandlungsteam"},
        description={
            "en": "Answer patients' messages, file them in the chart, and send a health tip.",
            "de": "Beantworten Sie Nachrichten, legen Sie sie in der Akte ab, und senden Sie einen Gesundheitstipp.",
        },
        person="Grace Mensah",
        site=DemoSite.HOSPITAL,
        page="inbox",
        staff_roles=("messages.care-team", "messages.health-educator"),
    ),
)
TEAM: Final = "Family practice"
THREADS: Final = (
    (0, "Fasting before my blood test", "", "Do I need to fast before Thursday's blood test?"),
    (1, "Atorvastatin 20 mg", "Atorvastatin 20 mg", "I have tablets for five more days."),
    (
        3,
        "Dizzy in the morning",
        "",
        "Since my dose changed, I feel dizzy when I get up. Should I keep taking it?",
    ),
    (4, "Letter for my employer", "", "Could you confirm that I attended the clinic last Monday?"),
)
"""The sample threads, each with the patient's index, the subject, the medication of a refill request, and the text."""
ANSWER: Final = "Yes, please eat nothing for eight hours before the test. You can drink water as usual."
TIP: Final = {
    "title": "Measuring your blood pressure at home",
    "text": "Sit quietly for five minutes first, with your back supported and your arm at the level of your heart.",
}


async def seed(demo: DemoNetwork) -> None:
    """Create a team and four threads. The patient whom the demo's visitor plays also receives a reply and a health
    tip.
    """
    store = LazyStore(demo.database(DemoSite.HOSPITAL), SCHEMA_MODULE)
    team = await store.run(lambda transaction: teams.put(transaction, TEAM), write=True)
    hospital_id = demo.session(DemoSite.HOSPITAL).identity

    async def write(patient: DemoPatient, subject: str, medication: str, text: str) -> str:
        channel = await client.connect(patient.session, hospital_id)
        await client.choose_tips(channel, is_on=True)
        return await client.send(channel, Opening(team.id, subject, medication), text)

    await demo.grant("doctor", "messages.care-team")
    first_thread_id, *_ = await asyncio.gather(
        *(write(demo.patients[sample_thread[0]], *sample_thread[1:]) for sample_thread in THREADS)
    )
    await demo.request(
        ROLE,
        "POST",
        "/apps/messages/messages",
        {"id": new_id().hex(), "thread": first_thread_id, "text": ANSWER},
    )
    await demo.request(ROLE, "POST", "/apps/messages/tips", {"id": new_id().hex(), **TIP})
