"""The directory's data in `consilium demo`: the hospital lists three services, and a dermatologist has free slots."""

from __future__ import annotations

from typing import Final

from consilium.appkit import DemoNetwork, DemoRole, DemoSite, hooks
from consilium.applications.directory import client
from consilium.applications.directory.demo import sample, story as story
from consilium.client import published_documents as documents

ROLES: Final[tuple[DemoRole, ...]] = ()
PLANS: Final = {"oak-hill-silver": "Oak Hill Silver", "oak-hill-basic": "Oak Hill Basic"}
"""The titles of the accepted plans by document name. The claims application's demo publishes the first plan."""


async def seed(demo: DemoNetwork) -> None:
    """Create the demo data: license a dermatologist, publish an insurance plan, and publish the hospital's directory
    listing.
    """
    hospital, insurer = demo.session(DemoSite.HOSPITAL), demo.session(DemoSite.INSURER)
    dermatologist, _ = await story.licensed_dermatologist(hospital, insurer)
    await documents.publish(
        insurer, sample.plan(PLANS["oak-hill-basic"]), "oak-hill-basic", 1, "application/json"
    )
    await demo.wait_for("visit")  # That application sets the hospital's consent form.
    await hooks.DEMO_SLOTS.provider()(hospital, insurer, dermatologist, sample.REGION)
    await demo.wait_for("claims")
    published_documents = await documents.find(insurer.rpc, insurer.identity)
    plan_digests = {
        PLANS[document.about.name]: document.digest
        for document in published_documents
        if document.about.name in PLANS
    }
    clinicians = {"skin": dermatologist.identity, "family": demo.staff("doctor").wallet.identity}
    await client.list(
        hospital, sample.bundle("Riverside Clinic", clinicians, plan_digests, has_office_visit=True)
    )
