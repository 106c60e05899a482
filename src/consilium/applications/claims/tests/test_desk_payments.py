"""The billing desk's list of payments reads only the newest ones."""

from types import SimpleNamespace

from consilium.applications.claims.routes.desk import payments


async def test_the_list_pages_past_the_other_sides_payments_and_stops_at_its_limit(monkeypatch):
    monkeypatch.setattr(payments, "ROWS_MAX", 1)
    stored = [SimpleNamespace(id=number, payer="us" if number % 3 == 0 else "them") for number in range(20)]
    offsets = []

    async def payment_page(offset, limit, *, newest_first):
        offsets.append(offset)
        return (stored[::-1] if newest_first else stored)[offset : offset + limit]

    office = SimpleNamespace(
        book=SimpleNamespace(payment_page=payment_page), session=SimpleNamespace(identity="us")
    )
    newest_payments = await payments._newest_payments(SimpleNamespace(office=office), "payer")
    assert ([payment.id for payment in newest_payments], offsets) == ([18, 15], [0, 2, 4])
