"""The manifest of the messages application."""

from consilium.appkit import Application, Store, hooks

APPLICATION = Application(
    name="messages",
    summary="Secure messages between patients and care teams, refill requests and health tips.",
    contracts=("contract",),
    client="client",
    commands="cli",
    errors="errors",
    delay_errors=("messages.rate_limited",),
    hooks="hooks",
    provides=(hooks.ANSWER_REFILL, hooks.REFILL_REQUEST),
    stores=(
        Store(
            "messages", "Patients' messages and attachments, teams and health tips.", schema="database.schema"
        ),
    ),
    privacy="privacy",
    unlinked="The messages that the person wrote as another patient's representative, which remain in that "
    "patient's conversations until that patient is erased.",
    patient_calls="workflows.calls",
    routes="routes",
    portal="portal",
    demo_data="demo.data",
)
