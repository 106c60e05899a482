"""The manifest of the prescription application."""

from consilium.appkit import Application, Store, hooks

APPLICATION = Application(
    name="prescription",
    summary="Prescriptions that can be dispensed only once, at any pharmacy in the network.",
    contracts=("contract",),
    client="client",
    commands="cli.commands",
    errors="errors",
    hooks="hooks",
    provides=(hooks.DOCUMENT_REVIEWER, hooks.LOSSES),
    uses=(hooks.ANSWER_REFILL, hooks.OPEN_ENCOUNTER, hooks.PACKS, hooks.REFILL_REQUEST),
    stores=(Store("slips", "The prescription tokens that the institution holds.", schema="database.schema"),),
    privacy="privacy",
    unlinked="Prescriptions for which the prescriber gave neither an account nor a chart, prescriptions that an "
    "earlier release only checked against a chart, and the files in a `--slips` folder.",
    staff_actions="routes.staff",
    patient_calls="workflows.calls",
    routes="routes",
    converter="formats.converter",
    portal="portal",
    demo="demo.story",
    demo_data="demo.data",
)
