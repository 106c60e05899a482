"""A payment is found by its number, even if the number also begins another payment's id."""

from types import SimpleNamespace

from consilium.applications.claims.cli.queries import find_payment


def payment(identifier, number):
    remittance = SimpleNamespace(names=[f"urn:cheque|{number}"])
    return SimpleNamespace(id=bytes.fromhex(identifier), text=SimpleNamespace(remittance=remittance))


async def test_a_number_takes_precedence_over_an_id_prefix():
    numbered, other = payment("00" * 16, "12"), payment("12" * 16, "13")

    async def payments_like(*_):
        return [other, numbered]

    office = SimpleNamespace(book=SimpleNamespace(payments_like=payments_like))
    assert await find_payment(office, "12") is numbered
    assert await find_payment(office, "1212") is other
