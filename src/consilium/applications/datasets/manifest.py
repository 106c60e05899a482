"""The manifest of the datasets application."""

from consilium.appkit import Application, Store, hooks

APPLICATION = Application(
    name="datasets",
    summary="Data sharing under agreed terms of use, consent and price.",
    contracts=("contract",),
    client="client",
    commands="cli.commands",
    errors="errors",
    stores=(
        Store("datasets", "The patients of unpaid sales, and patients' vouchers.", schema="database.store"),
    ),
    privacy="workflows.calls",
    patient_calls="workflows.calls",
    hooks="hooks",
    provides=(hooks.DEMO_SALE, hooks.LOSSES),
    uses=(
        hooks.COLLECT,
        hooks.CURRENCY_OF_PRICE,
        hooks.FUNDS,
        hooks.GIVE_BACK,
        hooks.ISSUE,
        hooks.PAYMENTS,
        hooks.PRICES,
        hooks.SET_ASIDE,
        hooks.START_PROGRAMME,
        hooks.VOUCHERS,
    ),
    routes="routes.declaration",
    portal="portal",
    demo="demo.story",
    demo_data="demo.data",
    converter="formats.converter",
)
