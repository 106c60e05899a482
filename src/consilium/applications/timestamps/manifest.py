"""The manifest of the timestamps application."""

from consilium.appkit import Application

APPLICATION = Application(
    name="timestamps",
    summary="Prove that files existed at a time, without disclosing them.",
    contracts=("contract",),
    client="client",
    commands="cli",
    errors="errors",
    demo="demo",
)
