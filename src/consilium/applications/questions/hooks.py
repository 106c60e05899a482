"""The hook that names what a restore may have lost (`appkit.hooks`)."""

from consilium.appkit import hooks

losses = hooks.LOSSES.implement(
    hooks.losses_after_journal(
        {
            "questions.open": (
                "table",
                "Its data may be lost. If it no longer answers, close it and open a new one.",
            ),
            "questions.open_secure": (
                "table",
                "Its data may be lost. If it no longer answers, close it and open a new one.",
            ),
            "questions.commit": (
                "answer",
                "If the answer is lost, it cannot be revealed. Ask the requester for a new inquiry.",
            ),
            "questions.join": (
                "secure aggregation",
                "If it makes no progress, decline it, and ask the requester for a new one.",
            ),
            "questions.contribute": (
                "secure aggregation",
                "If it makes no progress, decline it, and ask the requester for a new one.",
            ),
        }
    )
)
