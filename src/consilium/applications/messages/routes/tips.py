"""The handlers with which staff send health tips. Staff see how many patients have opted in, but not which ones."""

from __future__ import annotations

import msgspec

from consilium.appkit import Context, Request
from consilium.applications.messages.database import tips
from consilium.applications.messages.model import Id, Strict, Text, Tip, Title
from consilium.applications.messages.routes.access import store_of


class NewTip(Strict, frozen=True):
    """A tip to send. Sending the same `id` again has no effect."""

    id: Id
    title: Title
    text: Text

    def __post_init__(self) -> None:
        if not self.text.strip():
            raise ValueError("a tip needs a text")


class Tips(msgspec.Struct, frozen=True):
    """The number of patients who have opted in, and the newest tips."""

    subscribers: int
    tips: list[Tip]


async def list_tips(context: Context, _: Request) -> Tips:
    """Return the newest tips."""
    return await store_of(context).run(
        lambda transaction: Tips(tips.subscriber_count(transaction), tips.newest(transaction))
    )


async def send(context: Context, request: Request) -> Tip:
    """Send a tip to the patients who have opted in."""
    new_tip: NewTip = request.value
    tip = Tip(new_tip.id, new_tip.title, new_tip.text, context.session.clock_ms, context.caller.name, 0)
    return await store_of(context).run(lambda transaction: tips.send(transaction, tip), write=True)
