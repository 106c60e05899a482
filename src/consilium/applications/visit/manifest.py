"""The manifest of the visit application."""

from consilium.appkit import Application

APPLICATION = Application(
    name="visit",
    summary="Video visits: booking, joining and settlement signed by both sides.",
    contracts=("contract",),
    client="client",
    commands="cli.commands",
    errors="errors",
    unlinked="The details of a booking that was made without the account's wallet, until 30 days after the visit.",
    hooks="hooks",
    staff_actions="routes.staff",
    routes="routes",
    portal="portal",
    demo="demo.story",
    demo_data="demo.data",
)
