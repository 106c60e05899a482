"""The manifest of the agreements application."""

from consilium.appkit import Application, hooks

APPLICATION = Application(
    name="agreements",
    summary="Agreements between institutions: signed state machines that release payments from escrow.",
    contracts=("contract",),
    client="client",
    commands="cli",
    errors="errors",
    uses=(
        hooks.CURRENCY_OF_PRICE,
        hooks.FIND_ESCROW,
        hooks.ISSUE,
        hooks.ISSUER_OF,
        hooks.PAYMENTS,
        hooks.PRICES,
        hooks.SET_ASIDE,
    ),
    routes="routes",
    portal="portal",
    demo="demo.story",
    demo_data="demo.data",
)
