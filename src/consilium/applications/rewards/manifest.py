"""The manifest of the rewards application."""

from consilium.appkit import Application, Store

APPLICATION = Application(
    name="rewards",
    summary="Rewards for healthy activities, spent at places that the fund approves.",
    contracts=("contract",),
    client="client",
    commands="cli.commands",
    errors="errors",
    stores=(
        Store(
            "rewards", "Pending transactions of reward programmes.", schema="database.schema", personal=False
        ),
    ),
    hooks="hooks",
    portal="portal",
    demo="demo",
)
