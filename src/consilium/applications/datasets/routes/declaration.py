"""The routes, permissions and roles of research datasets, under `/apps/datasets/`."""

from __future__ import annotations

from typing import Final

from consilium.appkit import Job, Role, Route, Routes
from consilium.applications.datasets.routes import bodies, handlers

CHARTS_TIMEOUT_S: Final = 600.0
PAYOUT_INTERVAL_S: Final = 3_600.0
DELIVERY_BYTES_MAX: Final = 16 * 1024 * 1024

_EITHER: Final = ("request", "provide")
_ENCRYPTED: Final = "application/octet-stream"

ROUTES: Final = Routes(
    permissions={
        "request": "Order datasets at the institution's expense, and open their deliveries.",
        "provide": "Offer the institution's data, review licence requests, and deliver datasets.",
    },
    roles={
        "researcher": Role("Researcher", ("request",)),
        "data-steward": Role("Data steward", ("provide",)),
    },
    jobs=(Job("payouts", PAYOUT_INTERVAL_S, handlers.pay_patients),),
    settings=bodies.Settings,
    statuses={
        "datasets.unknown": 404,
        "datasets.forbidden": 403,
        "datasets.not_possible": 409,
        **dict.fromkeys(("datasets.bad_offer", "datasets.bad_request", "datasets.too_few"), 422),
    },
    routes=(
        Route(
            "GET",
            "offers",
            handlers.list_offers,
            _EITHER,
            "List the current offers.",
            returns=list[bodies.Offer],
        ),
        Route(
            "POST",
            "offers",
            handlers.publish_offer,
            "provide",
            "Offer a dataset, which a SQL on FHIR ViewDefinition may define.",
            body=bodies.NewOffer,
            returns=bodies.Offer,
            status=201,
        ),
        Route(
            "GET",
            "orders",
            handlers.list_orders,
            _EITHER,
            "List the current orders that this institution placed or received.",
            returns=list[bodies.Order],
        ),
        Route(
            "POST",
            "orders",
            handlers.place_order,
            "request",
            "Request a licence, and hold its price in escrow.",
            body=bodies.NewOrder,
            returns=bodies.Order,
            status=201,
        ),
        Route(
            "POST",
            "orders/{id}/decision",
            handlers.decide,
            "provide",
            "Approve or refuse an order that needs manual review.",
            body=bodies.Decision,
            returns=bodies.Order,
        ),
        Route(
            "POST",
            "orders/{id}/delivery",
            handlers.deliver,
            "provide",
            "Run the offer's view and return the table, encrypted for the buyer.",
            produces=_ENCRYPTED,
            timeout_s=CHARTS_TIMEOUT_S,
        ),
        Route(
            "POST",
            "orders/{id}/acceptance",
            handlers.accept,
            "request",
            "Decrypt and accept a delivery, and return its table.",
            accepts=(_ENCRYPTED,),
            returns=bodies.Dataset,
            bytes_max=DELIVERY_BYTES_MAX,
        ),
        Route(
            "POST",
            "orders/{id}/collection",
            handlers.collect,
            "provide",
            "Collect an order's price. The next payout includes the patients' share.",
            returns=bodies.Order,
        ),
        Route(
            "POST",
            "orders/{id}/dispute",
            handlers.dispute,
            "request",
            "Dispute a delivery.",
            returns=bodies.Order,
        ),
    ),
)
