"""The hook that names what a restore may have lost (`appkit.hooks`)."""

from consilium.appkit import hooks

losses = hooks.LOSSES.implement(
    hooks.losses_after_journal(
        {
            "devices.anchor": (
                "period of device readings",
                "Let the devices send the readings again. If the ledger rejects the gateway's history, replace the "
                "gateway with `consilium devices enrol`.",
            ),
            "devices.flag": (
                "device alert",
                "The alert stays open on the ledger, but its patient and readings may be lost. `consilium devices "
                "looks` shows it to its responder, perhaps without a name. Check the monitored patients.",
            ),
            "devices.plan": (
                "monitoring plan",
                "Check the plan's rules and patients with `consilium devices plans`, and set them again if they are "
                "missing.",
            ),
        }
    )
)
