"""The manifest of the accounts application."""

from consilium.appkit import Application, Store

APPLICATION = Application(
    name="accounts",
    summary="Payments between institutions, in currencies that an issuer backs.",
    contracts=("contract", "contract.version_2"),
    client="client",
    commands="cli.commands",
    errors="errors",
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
    demo="demo",
)
