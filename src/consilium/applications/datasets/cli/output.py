"""Text and JSON output of the `consilium datasets` commands."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from rich.console import Group

from consilium.appkit import Answer, Standing, plain_value as plain, table, when
from consilium.applications.datasets.client.queries import ListedOffer
from consilium.applications.datasets.contract import Ordered, duo
from consilium.applications.datasets.contract.duo import Terms
from consilium.applications.datasets.model import duo_codes, visa_requirements
from consilium.applications.datasets.model.visas import CheckedVisa
from consilium.contracts.api import DAY_MS

NEXT: Final[Mapping[str, str]] = {
    "asked": "awaiting the provider's review",
    "denied": "refunded",
    "open": "awaiting delivery",
    "delivered": "awaiting acceptance",
    "disputed": "awaiting redelivery",
    "accepted": "awaiting payment or the next delivery",
    "earned": "paid",
}
"""The next step for each order state."""


def terms(said: Terms) -> list[str]:
    """Return one line of explanation for each Data Use Ontology code in the terms."""
    beside = {
        "DS": ", ".join(said.diseases),
        "GS": ", ".join(said.regions),
        "RS": said.type or "",
        "TS": f"{said.months} months",
    }
    return [
        f"{code}: {duo_codes.PUBLISHED[code][1]}" + (f": {beside[code]}" if code in beside else "")
        for code in said.codes
    ]


def offers(found: Sequence[ListedOffer], prices: Sequence[str]) -> Answer:
    """Format a table with one row per offer."""
    value = [_value(one, price) for one, price in zip(found, prices, strict=True)]
    rows = [
        (
            one.id.hex(),
            one.leaflet.title,
            " ".join(one.offered.offer.terms.codes),
            price,
            one.offered.owner.hex(),
        )
        for one, price in zip(found, prices, strict=True)
    ]
    if not found:
        return Answer(value, "No datasets are on offer.")
    return Answer(value, table("Offers", ("offer", "data", "terms", "price", "by"), rows))


def offer(one: ListedOffer, price: str) -> Answer:
    """Format the full details of an offer."""
    said = one.offered.offer
    rating = (
        f"{one.offered.stars / one.offered.ratings:.1f} of 5 from {one.offered.ratings} rating(s)"
        if one.offered.ratings
        else ""
    )
    rows = [
        ("offer", one.id.hex()),
        ("data", one.leaflet.title),
        ("", one.leaflet.about),
        ("fields", ", ".join(one.leaflet.fields)),
        ("view", one.leaflet.view),
        *(("terms" if not place else "", text) for place, text in enumerate(terms(said.terms))),
        ("visas", ", ".join(one.leaflet.visas)),
        ("price", price),
        (
            "persons",
            f"{said.people_min} at least, {'who did not object' if said.by_objection else 'who consented'}",
        ),
        ("delivered", f"within {said.deliver_ms // DAY_MS} days"),
        ("offered by", one.offered.owner.hex()),
        ("until", when(said.until_ms)),
        ("visas verified by", ", ".join(who.hex() for who in said.checkers)),
        ("rated", rating),
    ]
    return Answer(_value(one, price), table("", ("", ""), [row for row in rows if row[1]]))


def orders(found: Sequence[Standing[Ordered]]) -> Answer:
    """Format a table of orders with the next step for each."""
    value = [{"order": one.id.hex(), **plain(one.thing)} for one in found]
    rows = [
        (
            one.id.hex(),
            one.thing.offer.offer.hex(),
            one.thing.buyer.hex(),
            _purpose(one.thing.asked),
            f"{one.thing.state}: {NEXT[one.thing.state]}",
            when(one.until_ms),
        )
        for one in found
    ]
    if not found:
        return Answer(value, "There are no current orders.")
    return Answer(value, table("Orders", ("order", "offer", "by", "for", "state", "ends"), rows))


def visas(read: Sequence[CheckedVisa], now_s: float, views: Sequence[str] | None) -> Answer:
    """Format a table of visas with their validity and, if given, the data views that they unlock."""
    judged = list(zip(read, visa_requirements.verdicts(read, now_s), strict=True))
    value: dict[str, Any] = {
        "visas": [
            {
                "type": one.visa.type,
                "value": one.visa.value,
                "source": one.visa.source,
                "verdict": verdict,
            }
            for one, verdict in judged
        ]
    }
    rows = [(one.visa.type, one.visa.value, one.visa.source, verdict) for one, verdict in judged]
    shown = table("Visas", ("visa", "says", "source", "verdict"), rows)
    if views is None:
        return Answer(value, shown)
    return Answer(
        {**value, "views": list(views)}, Group(shown, f"These visas unlock {', '.join(views) or 'nothing'}.")
    )


def verdict(answer: duo.RequestDecision, said: Terms) -> str:
    """Describe the decision on a request. A denial also lists the purposes that the terms allow."""
    if answer.verdict == "no":
        why = answer.why or duo_codes.PUBLISHED[answer.code][1]
        return (
            f"No: {answer.code} ({why}). The terms are for research on {', '.join(duo.accepted(said))}:\n"
            + "\n".join(terms(said))
        )
    if answer.verdict == "person":
        return f"Needs manual review: {answer.why}"
    duties = "; ".join(f"{one} ({duo_codes.PUBLISHED[one][1]})" for one in answer.duties)
    return "Yes" + (f", and the researcher must comply with {duties}" if duties else "")


def _purpose(asked: duo.Asked) -> str:
    """Summarise the intended use for the person who reviews the order."""
    use = ["commercial"] if asked.commercial else []
    return ", ".join((*asked.aims, *asked.diseases, *asked.topics, *use, *filter(None, [asked.region])))


def _value(one: ListedOffer, price: str) -> dict[str, Any]:
    return {
        "offer": one.id.hex(),
        "title": one.leaflet.title,
        "about": one.leaflet.about,
        "fields": list(one.leaflet.fields),
        "visas": list(one.leaflet.visas),
        "price_written": price,
        "owner": one.offered.owner.hex(),
        "ratings": one.offered.ratings,
        "stars": one.offered.stars,
        **{name: found for name, found in plain(one.offered.offer).items() if name != "offer"},
    }
