"""The manifest of the visit application."""

from consilium.appkit import Application, hooks

APPLICATION = Application(
    name="visit",
    summary="Video visits: booking, joining and settlement signed by both sides.",
    contracts=("contract",),
    client="client",
    commands="cli.commands",
    errors="errors",
    unlinked="The details of a booking that was made without the account's wallet, until 30 days after the visit.",
    hooks="hooks",
    provides=(hooks.DEMO_SLOTS, hooks.DEMO_VISIT, hooks.EARNED_BY, hooks.EARNING_KEY, hooks.FREE_SLOTS),
    uses=(
        hooks.COLLECT,
        hooks.CURRENCY_OF_PRICE,
        hooks.FUNDS,
        hooks.GIFT,
        hooks.PLEDGE,
        hooks.PRICES,
        hooks.WAIVE,
    ),
    staff_actions="routes.staff",
    routes="routes",
    portal="portal",
    demo="demo.story",
    demo_data="demo.data",
)
