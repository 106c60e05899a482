"""A node's folder and its database complete each other's erasure receipts."""

from consilium.ledger import codec
from consilium.node.custody.lost_erasures import table
from consilium.node.custody.lost_erasures.receipts import FOLDER, Receipt, ReceiptStore
from consilium.testkit.contracts import PAUL, PETRA, ContractHarness
from tests.unit.contracts.erasure.lost_blocks import receipt_of
from tests.unit.contracts.golden_erasure_cases import erasing


def test_each_copy_gets_the_receipts_that_it_lacks_despite_unreadable_rows(database, tmp_path):
    world, receipts = ContractHarness().populate(), {}
    for number, patient in enumerate((PETRA, PAUL)):
        world.ok(patient, request := erasing(str(number), patient=patient))
        raw = codec.encode(receipt_of(world, request.erasure))
        receipts[Receipt.decode(raw).name] = raw
    file_name, row_name = receipts
    (tmp_path / FOLDER).mkdir()
    (tmp_path / FOLDER / file_name).write_bytes(receipts[file_name])
    table.update(database, {row_name: receipts[row_name], "malformed": b"no receipt"}, ())
    with database.write() as transaction:
        damaged_value = transaction.encrypt(None, b"a receipt")[:-1]
        transaction.insert(table.RECEIPTS, {"name": "damaged", "receipt": damaged_value})

    def open_database():
        return database

    open_database.was_created = True
    store = ReceiptStore(tmp_path, None, open_database)
    store.load_folder()
    store.load_database()
    store.copy_to_database()
    assert {path.name: path.read_bytes() for path in (tmp_path / FOLDER).iterdir()} == receipts
    assert table.read_all(database).items() >= receipts.items()
