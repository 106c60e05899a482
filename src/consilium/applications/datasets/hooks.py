"""Let another application's demo show a dataset sale, through a hook from `appkit.hooks`."""

from __future__ import annotations

from consilium.appkit import Stage, hooks


@hooks.DEMO_SALE.implement
async def demo_sale(stage: Stage) -> str:
    """Narrate a sale, and return the first patient's voucher code."""
    from consilium.applications.datasets.demo import story as demo

    return await demo.short_sale(stage)


losses = hooks.LOSSES.implement(
    hooks.losses_after_journal(
        {
            "datasets.deliver": (
                "dataset delivery",
                "The delivery stays valid. If the list of its patients is lost, collect the order with `consilium "
                "datasets earn --vouchers FILE`, and hand out the codes to the patients in the delivered file.",
            ),
        }
    )
)
"""The hook that names what a restore may have lost."""
