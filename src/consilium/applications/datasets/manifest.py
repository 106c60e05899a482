"""The manifest of the datasets application."""

from consilium.appkit import Application, Store

APPLICATION = Application(
    name="datasets",
    summary="Data sharing under agreed terms of use, consent and price.",
    contracts=("contract",),
    client="client",
    commands="cli.commands",
    errors="errors",
    stores=(
        Store("datasets", "The patients of unpaid sales, and patients' vouchers.", schema="payouts.store"),
    ),
    privacy="payouts.calls",
    patient_calls="payouts.calls",
    hooks="hooks",
    routes="routes.declaration",
    portal="portal",
    demo="demo",
    demo_data="demo_data",
    converter="formats.converter",
)
