"""A quorum recovery loses a guardian's erasure request that was still waiting."""

import shutil
from types import SimpleNamespace

import pytest

from consilium.node.custody.lost_erasures import table
from consilium.node.custody.lost_erasures.receipts import FOLDER, ReceiptStore
from consilium.node.custody.lost_erasures.requests import WaitingRequests
from consilium.testkit.contracts import NORTH, PAUL, PETRA, ContractHarness, anchoring
from tests.unit.contracts import care
from tests.unit.contracts.erasure.lost_blocks import lost_branch
from tests.unit.contracts.golden_erasure_cases import erasing
from tests.unit.contracts.people.representation_fixtures import activate


class Node:
    """A node that has followed Paul's request on `branch`. After the recovery, the ledger is `world`."""

    def __init__(self, data_dir, database):
        self.data_dir, self.told, self.is_current = data_dir, [], True
        self.database = lambda: database
        self.database.was_created = True
        self.world = activate(ContractHarness().populate(), 7)
        self.world.ok(PETRA, care.appointing(PAUL))
        self.world.ok(NORTH, record := anchoring("allergy", PETRA))
        self.branch = lost_branch(self.world)
        self.request = erasing(records=[record.record])
        self.branch.ok(PAUL, self.request)
        self.start(self.branch).note(self.request.erasure)

    def start(self, ledger):
        def events_of(patient, cursor, limit):
            return [] if cursor is None else [(None, event) for event in ledger.events]

        chain = SimpleNamespace(
            state=ledger.state, events_base=0, tip=SimpleNamespace(height=1), events_of=events_of
        )
        return WaitingRequests(self.data_dir, chain, self.database)

    async def lost_on(self, ledger):
        requests = self.start(ledger)
        await requests.job(lambda: self.is_current, self.told.append, needs_copies=True).run_once()
        assert bool(requests.status()["warning"]) == bool(requests.status()["lost"])
        assert not any(person.id.hex() in str(requests.status()) for person in (PAUL, PETRA))  # It is public.
        return requests.status()["lost"]


@pytest.fixture
def node(tmp_path, database):
    return Node(tmp_path / "data", database)


@pytest.mark.parametrize("loses_folder", [False, True])
async def test_the_requester_is_told_once_and_the_status_warns_until_the_request_is_repeated(
    node, loses_folder
):
    assert await node.lost_on(node.branch) == []
    if loses_folder:
        shutil.rmtree(node.data_dir)
    for _ in range(2):
        assert await node.lost_on(node.world) == [{"erasure": node.request.erasure.hex()}]
    assert node.told == [PAUL.id]
    node.world.ok(PAUL, erasing("again", records=node.request.records))
    assert await node.lost_on(node.world) == []
    assert table.read_all(node.database()) == {}


async def test_a_node_that_is_catching_up_reports_nothing(node):
    node.is_current = False
    assert (await node.lost_on(node.world), node.told) == ([], [])


async def test_the_patients_erasure_deletes_the_note(node):
    assert await node.lost_on(node.world)
    node.world.ok(PETRA, erasing("all"))
    assert await node.lost_on(node.world) == []
    assert (list((node.data_dir / FOLDER).iterdir()), table.read_all(node.database())) == ([], {})


async def test_an_operator_dismisses_a_lost_request_by_deleting_its_file(node):
    requests = node.start(node.world)
    job = requests.job(lambda: True, node.told.append, needs_copies=True)
    await job.run_once()
    receipts = ReceiptStore(node.data_dir, None, node.database)
    receipts.load_folder()
    receipts.load_database()
    assert not receipts.has_receipts
    (path,) = (node.data_dir / FOLDER).iterdir()
    path.unlink()
    await job.run_once()
    assert requests.status() == {"lost": [], "warning": ""}
    assert await node.lost_on(node.world) == []
