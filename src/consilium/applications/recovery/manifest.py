"""The manifest of the recovery application."""

from consilium.appkit import Application, Store

APPLICATION = Application(
    name="recovery",
    summary="Recovery of a patient's account by guardians or two institutions, and the reception desk.",
    contracts=("contract", "contract.version_2"),
    client="client",
    commands="cli",
    errors="errors",
    stores=(
        Store("invitations", "Open invitations to join the portal from home.", schema="database"),
        Store(
            "linked-claims",
            "Checked identity documents, and claims of linked accounts.",
            schema="database.linked_claims",
        ),
    ),
    privacy="privacy",
    patient_calls="workflows.calls",
    routes="routes.declaration",
    demo_data="demo.data",
    portal="portal",
    urgent_events=("recovery.proposed", "recovery.approved", "recovery.completed"),
)
