"""The manifest of the visit application."""

from consilium.appkit import Application, Store, hooks

APPLICATION = Application(
    name="visit",
    summary="Appointments in person or by video, from booking to a finished Encounter.",
    contracts=("contract",),
    client="client",
    commands="cli.commands",
    errors="errors",
    stores=(Store("appointments", "Appointments and their Encounters.", schema="database"),),
    privacy="privacy",
    unlinked=(
        "The encrypted contact details of a booking that was made without the account's wallet, or at a clinic "
        "without a validator, until 30 days after the visit."
    ),
    hooks="hooks",
    provides=(
        hooks.DEMO_SLOTS,
        hooks.DEMO_VISIT,
        hooks.EARNED_BY,
        hooks.EARNING_KEY,
        hooks.FREE_SLOTS,
        hooks.LOSSES,
        hooks.OPEN_ENCOUNTER,
    ),
    uses=(
        hooks.COLLECT,
        hooks.CURRENCY_OF_PRICE,
        hooks.ENCOUNTER_RECEIVER,
        hooks.FUNDS,
        hooks.GIFT,
        hooks.LISTED_SERVICES,
        hooks.PLEDGE,
        hooks.PRICES,
        hooks.WAIVE,
    ),
    staff_actions="routes.staff",
    patient_calls="workflows.calls",
    routes="routes",
    portal="portal",
    demo="demo.story",
    demo_data="demo.data",
)
