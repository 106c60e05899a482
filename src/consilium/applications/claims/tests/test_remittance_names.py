"""A remittance's claim numbers open only with the provider code of each line's coverage."""

from msgspec.structs import replace

from consilium.applications.claims.model.documents import Paid, Remittance
from consilium.applications.claims.model.private_data import PaymentText, lock_names, unlock_names
from consilium.ledger.api import codec

ADA, BEA = b"a" * 16, b"b" * 16
LINES = (
    Paid(claim=("urn:claims|ada-4711",), amount=5, answer=("urn:answers|ada-1",)),
    Paid(claim=("urn:claims|bea-4712",), amount=7),
)
TEXT = PaymentText(Remittance(document=b"", names=(), payer=(), currency="USD", total=12, parts=LINES))


def test_an_erased_patients_line_keeps_only_its_amount():
    locked = lock_names(TEXT, [ADA, BEA])
    assert b"urn:" not in codec.encode(locked)
    assert unlock_names(locked, [ADA, BEA]) == TEXT
    bare = replace(LINES[0], claim=(), answer=())
    assert unlock_names(locked, [None, BEA]).remittance.parts == (bare, LINES[1])
