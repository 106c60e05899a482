"""The routes of the work pages for goods-in, the shelf and recalls."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from decimal import Decimal
from typing import Annotated, Any, Final

import msgspec

from consilium.appkit import Context, Request, Route
from consilium.applications.supply.database.records import Lot, Pack
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.errors import NOT_FOUND, OTHER_LOT
from consilium.applications.supply.formats import product_names
from consilium.applications.supply.formats.codes import CODE_CHARS_MAX, scanned
from consilium.applications.supply.model import gs1_keys
from consilium.applications.supply.workflows import capture, goods_in, lot_actions, worklists
from consilium.applications.supply.workflows.goods_in import ScanResult
from consilium.applications.supply.workflows.lot_actions import Action
from consilium.applications.supply.workflows.typed_events import ScannedGoods
from consilium.applications.supply.workflows.worklists import (
    Delivery,
    LotDetails,
    LotLine,
    RecalledLot,
    ShelfLot,
)

_Code = Annotated[str, msgspec.Meta(min_length=1, max_length=CODE_CHARS_MAX)]
_Quantity = Annotated[str, msgspec.Meta(pattern=r"^(?=.*[1-9])[0-9]{1,15}(\.[0-9]{1,9})?$")]


class Check(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A scanned or typed code."""

    code: _Code


class DeliveryReceipt(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to receive a delivery. With `unpack`, cases are emptied, so that their packs can be dispensed."""

    unpack: bool = True


class ScanReceipt(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to receive a scanned code.

    `quantity` is for goods without serial numbers, and `accept` receives the goods even if verification fails.
    """

    code: _Code
    quantity: _Quantity | None = None
    accept: bool = False
    unpack: bool = True


class Selection(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The goods that a request applies to: the pack with this code, or the whole lot if there is no code."""

    code: _Code | None = None


class ProductName(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The name that the pages show for a product."""

    name: Annotated[str, msgspec.Meta(pattern=r"\S", max_length=product_names.NAME_CHARS_MAX)]


async def _deliveries(action: Action, _: Request) -> list[Delivery]:
    return await worklists.deliveries(action.session, action.book)


async def _receive_delivery(action: Action, request: Request) -> list[LotLine]:
    return await goods_in.receive_delivery(action, _path_id(request, "delivery"), request.value.unpack)


async def _receive_scan(action: Action, request: Request) -> ScanResult:
    receipt: ScanReceipt = request.value
    quantity = None if receipt.quantity is None else Decimal(receipt.quantity)
    return await goods_in.receive_scan(
        action, receipt.code, goods_in.Receipt(quantity, receipt.accept, receipt.unpack)
    )


async def _check(action: Action, request: Request) -> ScanResult:
    return await goods_in.check(action.session, action.book, request.value.code)


async def _shelf(action: Action, _: Request) -> list[ShelfLot]:
    return await worklists.shelf(action.session, action.book)


async def _recalls(action: Action, _: Request) -> list[RecalledLot]:
    return await worklists.recalls(action.session, action.book)


async def _lot_details(action: Action, request: Request) -> LotDetails:
    lot = await _load_lot(action, request)
    supplier = await lot_actions.supplier_of(action.book, lot)
    return await worklists.lot_details(action.session, action.book, lot.id, supplier)


async def _quarantine(action: Action, request: Request) -> None:
    lot = await _load_lot(action, request)
    if (pack := await _load_pack(action, request, lot)) is None:
        await lot_actions.quarantine(action, lot)
    elif pack.state not in worklists.QUARANTINED:
        await lot_actions.quarantine(action, lot, ScannedGoods((gs1_keys.Pack(pack.gtin, pack.serial),), ()))


async def _release(action: Action, request: Request) -> None:
    lot = await _load_lot(action, request)
    pack = await _load_pack(action, request, lot)
    await lot_actions.release(action, lot, None if pack is None else gs1_keys.Pack(pack.gtin, pack.serial))


async def _report_withdrawal(action: Action, request: Request) -> None:
    await lot_actions.report(action, await _load_lot(action, request))


async def _return(action: Action, request: Request) -> None:
    await lot_actions.return_to_supplier(action, await _load_lot(action, request))


async def _destroy(action: Action, request: Request) -> None:
    await lot_actions.destroy(action, await _load_lot(action, request))


async def _name_product(action: Action, request: Request) -> None:
    gtin = gs1_keys.gtin(request.path["gtin"])
    await action.book.set_names({gtin: product_names.join_name([request.value.name])})


def _path_id(request: Request, resource_name: str) -> bytes:
    if not re.fullmatch(r"[0-9a-f]{32}", request.path["id"]):
        raise NOT_FOUND(f"there is no such {resource_name}")
    return bytes.fromhex(request.path["id"])


async def _load_lot(action: Action, request: Request) -> Lot:
    if (lot := await action.book.lot(_path_id(request, "lot"))) is None:
        raise NOT_FOUND("there is no such lot")
    return lot


async def _load_pack(action: Action, request: Request, lot: Lot) -> Pack | None:
    """Return the pack whose code is in the request, or None if there is no code. Raises Refused `supply.other_lot`."""
    if request.value.code is None:
        return None
    key = scanned(request.value.code).key
    pack = await action.book.pack(key) if isinstance(key, gs1_keys.Pack) else None
    if pack is None or pack.lot != lot.id:
        raise OTHER_LOT(str(key))
    return pack


def _route(
    method: Any,
    path: str,
    handler: Callable[[Action, Request], Awaitable[Any]],
    permission: str | tuple[str, ...],
    summary: str,
    **options: Any,
) -> Route:
    async def handle(context: Context, request: Request) -> Any:
        async with InventoryDatabase(context.database) as inventory_db:
            await capture.finish(context.session, inventory_db)
            return await handler(Action(context.session, inventory_db, context.idempotency_key), request)

    return Route(
        method, path, handle, permission, summary, status=200 if "returns" in options else 204, **options
    )


ROUTES: Final = (
    _route(
        "GET", "deliveries", _deliveries, "receive", "List the expected deliveries.", returns=list[Delivery]
    ),
    _route(
        "POST",
        "deliveries/{id}/receipt",
        _receive_delivery,
        "receive",
        "Receive the rest of a delivery without scanning it.",
        body=DeliveryReceipt,
        returns=list[LotLine],
    ),
    _route(
        "POST",
        "receipts",
        _receive_scan,
        "receive",
        "Verify a scanned pack or case, and receive it if the verdict allows that.",
        body=ScanReceipt,
        returns=ScanResult,
    ),
    _route(
        "POST",
        "verifications",
        _check,
        "stock",
        "Verify that a pack may be dispensed.",
        body=Check,
        returns=ScanResult,
        is_read=True,
    ),
    _route("GET", "lots", _shelf, "stock", "List the lots on the premises.", returns=list[ShelfLot]),
    _route(
        "GET",
        "recalls",
        _recalls,
        "stock",
        "List the institution's recalled lots.",
        returns=list[RecalledLot],
    ),
    _route("GET", "lots/{id}", _lot_details, "stock", "List a lot's packs.", returns=LotDetails),
    _route(
        "POST", "lots/{id}/quarantine", _quarantine, "stock", "Quarantine a pack or a lot.", body=Selection
    ),
    _route(
        "POST",
        "lots/{id}/recall-response",
        _report_withdrawal,
        "stock",
        "Report the withdrawn quantity of a recalled lot.",
    ),
    _route("POST", "lots/{id}/return", _return, "stock", "Return a lot's quarantined stock to its supplier."),
    _route(
        "POST",
        "lots/{id}/destruction",
        _destroy,
        "stock",
        "Record that a lot's quarantined stock was destroyed.",
    ),
    _route(
        "POST",
        "lots/{id}/release",
        _release,
        "stock",
        "Release a pack or a lot from quarantine.",
        body=Selection,
    ),
    _route("PUT", "products/{gtin}", _name_product, "stock", "Name a product.", body=ProductName),
)
