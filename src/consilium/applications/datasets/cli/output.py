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


def terms(offer_terms: Terms) -> list[str]:
    """Return one line of explanation for each Data Use Ontology code in the terms."""
    details_by_code = {
        "DS": ", ".join(offer_terms.diseases),
        "GS": ", ".join(offer_terms.regions),
        "RS": offer_terms.type or "",
        "TS": f"{offer_terms.months} months",
    }
    return [
        f"{code}: {duo_codes.PUBLISHED[code][1]}"
        + (f": {details_by_code[code]}" if code in details_by_code else "")
        for code in offer_terms.codes
    ]


def offers(listed_offers: Sequence[ListedOffer], prices: Sequence[str]) -> Answer:
    """Format a table with one row per offer."""
    json_output = [
        _offer_json(listed_offer, price) for listed_offer, price in zip(listed_offers, prices, strict=True)
    ]
    rows = [
        (
            listed_offer.id.hex(),
            listed_offer.leaflet.title,
            " ".join(listed_offer.offered.offer.terms.codes),
            price,
            listed_offer.offered.owner.hex(),
        )
        for listed_offer, price in zip(listed_offers, prices, strict=True)
    ]
    if not listed_offers:
        return Answer(json_output, "No datasets are on offer.")
    return Answer(json_output, table("Offers", ("offer", "data", "terms", "price", "by"), rows))


def offer(listed_offer: ListedOffer, price: str) -> Answer:
    """Format the full details of an offer."""
    ledger_offer = listed_offer.offered.offer
    rating = (
        f"{listed_offer.offered.stars / listed_offer.offered.ratings:.1f} of 5 from "
        f"{listed_offer.offered.ratings} rating(s)"
        if listed_offer.offered.ratings
        else ""
    )
    rows = [
        ("offer", listed_offer.id.hex()),
        ("data", listed_offer.leaflet.title),
        ("", listed_offer.leaflet.about),
        ("fields", ", ".join(listed_offer.leaflet.fields)),
        ("view", listed_offer.leaflet.view),
        *(("terms" if not index else "", text) for index, text in enumerate(terms(ledger_offer.terms))),
        ("visas", ", ".join(listed_offer.leaflet.visas)),
        ("price", price),
        (
            "persons",
            f"{ledger_offer.people_min} at least, "
            f"{'who did not object' if ledger_offer.by_objection else 'who consented'}",
        ),
        ("delivered", f"within {ledger_offer.deliver_ms // DAY_MS} days"),
        ("offered by", listed_offer.offered.owner.hex()),
        ("until", when(ledger_offer.until_ms)),
        ("visas verified by", ", ".join(checker.hex() for checker in ledger_offer.checkers)),
        ("rated", rating),
    ]
    return Answer(_offer_json(listed_offer, price), table("", ("", ""), [row for row in rows if row[1]]))


def orders(current_orders: Sequence[Standing[Ordered]]) -> Answer:
    """Format a table of orders with the next step for each."""
    json_output = [{"order": order.id.hex(), **plain(order.thing)} for order in current_orders]
    rows = [
        (
            order.id.hex(),
            order.thing.offer.offer.hex(),
            order.thing.buyer.hex(),
            _purpose(order.thing.asked),
            f"{order.thing.state}: {NEXT[order.thing.state]}",
            when(order.until_ms),
        )
        for order in current_orders
    ]
    if not current_orders:
        return Answer(json_output, "There are no current orders.")
    return Answer(json_output, table("Orders", ("order", "offer", "by", "for", "state", "ends"), rows))


def visas(checked_visas: Sequence[CheckedVisa], now_s: float, views: Sequence[str] | None) -> Answer:
    """Format a table of visas with their validity and, if given, the data views that they unlock."""
    visa_statuses = list(zip(checked_visas, visa_requirements.verdicts(checked_visas, now_s), strict=True))
    json_output: dict[str, Any] = {
        "visas": [
            {
                "type": checked_visa.visa.type,
                "value": checked_visa.visa.value,
                "source": checked_visa.visa.source,
                "verdict": validity,
            }
            for checked_visa, validity in visa_statuses
        ]
    }
    rows = [
        (checked_visa.visa.type, checked_visa.visa.value, checked_visa.visa.source, validity)
        for checked_visa, validity in visa_statuses
    ]
    visa_table = table("Visas", ("visa", "says", "source", "verdict"), rows)
    if views is None:
        return Answer(json_output, visa_table)
    return Answer(
        {**json_output, "views": list(views)},
        Group(visa_table, f"These visas unlock {', '.join(views) or 'nothing'}."),
    )


def verdict(decision: duo.RequestDecision, offer_terms: Terms) -> str:
    """Describe the decision on a request. A denial also lists the purposes that the terms allow."""
    if decision.verdict == "no":
        reason = decision.why or duo_codes.PUBLISHED[decision.code][1]
        return (
            f"No: {decision.code} ({reason}). The terms are for research on {', '.join(duo.accepted(offer_terms))}:\n"
            + "\n".join(terms(offer_terms))
        )
    if decision.verdict == "person":
        return f"Needs manual review: {decision.why}"
    duties = "; ".join(f"{duty} ({duo_codes.PUBLISHED[duty][1]})" for duty in decision.duties)
    return "Yes" + (f", and the researcher must comply with {duties}" if duties else "")


def _purpose(request: duo.Asked) -> str:
    """Summarise the intended use for the person who reviews the order."""
    use = ["commercial"] if request.commercial else []
    return ", ".join(
        (*request.aims, *request.diseases, *request.topics, *use, *filter(None, [request.region]))
    )


def _offer_json(listed_offer: ListedOffer, price: str) -> dict[str, Any]:
    return {
        "offer": listed_offer.id.hex(),
        "title": listed_offer.leaflet.title,
        "about": listed_offer.leaflet.about,
        "fields": list(listed_offer.leaflet.fields),
        "visas": list(listed_offer.leaflet.visas),
        "price_written": price,
        "owner": listed_offer.offered.owner.hex(),
        "ratings": listed_offer.offered.ratings,
        "stars": listed_offer.offered.stars,
        **{
            name: field_value
            for name, field_value in plain(listed_offer.offered.offer).items()
            if name != "offer"
        },
    }
