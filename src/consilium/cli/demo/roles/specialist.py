"""The doctor at St. Anna who answers the main patient's referral, and the family doctor's registration."""

from __future__ import annotations

from typing import Final

from consilium.appkit.demo_network import DemoNetwork, DemoRole, DemoSite

ROLES: Final = (
    DemoRole(
        name="specialist",
        title={"en": "Hospital doctor", "de": "Klinikarzt"},
        description={
            "en": "Accept a referral from Dr. Lee, book an appointment, and reply.",
            "de": "Nehmen Sie eine Überweisung von Dr. Lee an, buchen Sie einen Termin und antworten Sie.",
        },
        person="Dr. Demir",
        site=DemoSite.UNIVERSITY,
        page="referrals",
        licensed=True,
    ),
)


async def seed(demo: DemoNetwork) -> None:
    """Register the demo's doctor as the main patient's family doctor."""
    await demo.request("doctor", "PUT", f"/staff/following/{demo.patients[0].account.hex()}", {})
