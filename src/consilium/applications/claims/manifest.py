"""The manifest of the claims application."""

from consilium.appkit import Application, Store, hooks

APPLICATION = Application(
    name="claims",
    summary="Insurance claims that stay private and cannot be billed twice.",
    contracts=("contract", "contract.version_2", "contract.version_3"),
    client="client",
    commands="cli.commands",
    errors="errors",
    stores=(
        Store("claims.sqlite", "Member cards, claim documents and adjudications.", schema="database.schema"),
    ),
    hooks="hooks",
    provides=(hooks.DOUBTFUL_VALUES, hooks.ENCOUNTER_RECEIVER, hooks.ESTIMATE, hooks.IS_PAYER, hooks.LOSSES),
    uses=(hooks.CURRENCY, hooks.ISSUE, hooks.PAYMENTS),
    routes="routes",
    patient_calls="workflows.calls",
    converter="formats.converter",
    privacy="privacy",
    unlinked="The nodes' copies of claims and remittances from before protocol version 5, which the payer's wallet "
    "opens until they expire, and separate databases that `--book` selects.",
    demo="demo.story",
    demo_data="demo.data",
    portal="portal",
)
