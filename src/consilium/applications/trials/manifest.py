"""The manifest of the trials application."""

from consilium.appkit import Application, Store, hooks

APPLICATION = Application(
    name="trials",
    summary="Clinical trials with versioned consent, verifiable randomisation and an audit trail.",
    contracts=("contract", "contract.version_2"),
    client="client",
    commands="cli.commands",
    errors="errors",
    stores=(Store("trials", "A site's participants and trial data.", schema="database.schema"),),
    privacy="privacy",
    unlinked="The names of participants whom their site has not linked to an account, and for 90 days the contact "
    "details that volunteers did not deposit. Entries always stay in the audit trail under the trial's pseudonym.",
    hooks="hooks",
    provides=(hooks.DOUBTFUL_VALUES, hooks.TAG_POLICY, hooks.LOSSES),
    portal="portal",
    listed_ids=("trials",),
    public_events=("trials.invited",),
    routes="routes.declaration",
    demo="demo.story",
    demo_data="demo.data",
    converter="formats.readers",
)
