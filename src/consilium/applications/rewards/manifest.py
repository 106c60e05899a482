"""The manifest of the rewards application."""

from consilium.appkit import Application, Store, hooks

APPLICATION = Application(
    name="rewards",
    summary="Rewards for healthy activities, spent at places that the fund approves.",
    contracts=("contract",),
    client="client",
    commands="cli.commands",
    errors="errors",
    listed_ids=("programmes",),
    stores=(
        Store("rewards", "Pending transactions, and patients' monthly goals.", schema="database.schema"),
    ),
    privacy="privacy",
    patient_calls="workflows.calls",
    routes="routes",
    hooks="hooks",
    provides=(hooks.TAG_POLICY, hooks.LOSSES),
    uses=(
        hooks.BIND,
        hooks.BUDGET,
        hooks.CURRENCY,
        hooks.EARNED,
        hooks.EARNED_BY,
        hooks.EARNING_KEY,
        hooks.FUNDS,
        hooks.ISSUE,
        hooks.PAYMENTS,
        hooks.TAKE,
    ),
    portal="portal",
    demo="demo.story",
    demo_data="demo.data",
)
