"""The manifest of the recovery application."""

from consilium.appkit import Application

APPLICATION = Application(
    name="recovery",
    summary="Recovery of a patient's account by guardians or two institutions, and the reception desk.",
    contracts=("contract", "contract.version_2"),
    client="client",
    commands="cli",
    errors="errors",
    routes="routes.declaration",
    demo_data="demo.data",
    portal="portal",
    urgent_events=("recovery.proposed", "recovery.approved", "recovery.completed"),
)
