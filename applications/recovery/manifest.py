"""The manifest of the recovery application."""

from consilium.appkit import Application

APPLICATION = Application(
    name="recovery",
    summary="Recovery of a patient's account by guardians.",
    contracts=("contract",),
    client="client",
    commands="cli",
)
