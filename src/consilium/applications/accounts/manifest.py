"""The manifest of the accounts application."""

from consilium.appkit import Application, Store, hooks

APPLICATION = Application(
    name="accounts",
    summary="Payments between institutions, in currencies that an issuer backs.",
    contracts=("contract", "contract.version_2"),
    client="client",
    commands="cli.commands",
    errors="errors",
    listed_ids=("programmes",),
    stores=(
        Store(
            "accounts",
            "Pending payments, the notes that say what each was for, and the stock of vouchers for exchanges.",
            schema="database.schema",
        ),
    ),
    privacy="privacy",
    unlinked="Payment notes that were written without `--patient`.",
    hooks="hooks",
    provides=(
        hooks.BIND,
        hooks.BUDGET,
        hooks.COLLECT,
        hooks.CURRENCY,
        hooks.CURRENCY_OF_PRICE,
        hooks.EARNED,
        hooks.FIND_ESCROW,
        hooks.FUNDS,
        hooks.GIFT,
        hooks.GIVE_BACK,
        hooks.ISSUE,
        hooks.ISSUER_OF,
        hooks.LOSSES,
        hooks.PAYMENTS,
        hooks.PLEDGE,
        hooks.PRICES,
        hooks.SET_ASIDE,
        hooks.START_PROGRAMME,
        hooks.TAKE,
        hooks.VOUCHERS,
        hooks.WAITING,
        hooks.WAIVE,
    ),
    demo="demo",
)
