"""Two erasures whose blocks the second recovery of `test_quorum_recovery.py` loses."""

import asyncio

from consilium import sdk
from consilium.appkit.cli.inputs import open_wallet
from consilium.client.operations.records.erasure_certificate import verify_certificate
from consilium.contracts.erasure.erasure_types import ERASURES
from consilium.contracts.records import records, tombstones
from consilium.contracts.registry import operation
from consilium.testkit.contracts import some_point
from tests.cluster.deployed_network_fixtures import import_chart
from tests.cluster.erasure_fixtures import code_of, until
from tests.cluster.founded_network import command, session_at, wait_status, wait_visible


class ErasedPatients:
    """West manages two patients. Cleo erases her account, and Dan erases the category of his first record."""

    def __init__(self, network, cleo, dan):
        self._folders, self._west = network.folders, network.folders["west"]
        self._cleo, self._dan = cleo, dan
        self._certificates, self._records = {}, {}

    @classmethod
    async def imported(cls, network, scratch):
        west = network.folders["west"]
        patients = [await import_chart(west, number, scratch) for number in (3, 4)]
        wallets = [await asyncio.to_thread(open_wallet, west / "patients" / name, None) for name in patients]
        return cls(network, *wallets)

    async def erase(self):
        """Erase both, fetch their certificates, and wait until West's journal has the erasures."""
        for wallet in (self._cleo, self._dan):
            async with session_at(self._west, wallet) as session:
                line = (await sdk.history.records_of(session.rpc, wallet.identity))[0]
                self._records[wallet.identity] = await session.state(records.RECORDS, line.record)
                compartment = line.compartment if wallet is self._dan else None
                verdict, _ = await sdk.erasure.request(session, "objected", compartment=compartment)
                self._certificates[verdict.erasure] = None
        async with session_at(self._west) as session:
            for erasure in self._certificates:
                self._certificates[erasure] = await self._certificate_once_complete(session, erasure)

        async def is_shipped():
            status = await command("backup", "status", self._west)
            assert status["journal_recording"], (
                "the node's restart in the first recovery has stopped the journal"
            )
            return status["changes_waiting"] == 0

        await until(is_shipped)

    async def assert_enforced_without_the_ledger(self):
        """West's backup has the records, and only its journal has the receipts."""
        await wait_status(self._west, lambda status: "lacks 2" in status["recovery"]["lost_erasures"])
        async with session_at(self._west, self._cleo) as session:
            assert await session.state(tombstones.ERASED_PATIENTS, self._cleo.identity) is None
            for record in self._records.values():
                assert await code_of(session.rpc.get_envelope(record.envelope)) == "vault.deleted"
            compartment, custodian = self._records[self._cleo.identity].compartment, self._author
            new_epoch = records.BeginEpoch(compartment, [some_point("new key")], [custodian])
            assert (
                await code_of(session.submit([operation("records.begin_epoch", new_epoch)]))
                == "erasure.erased"
            )

    async def assert_restored(self):
        """The ledger has both erasures again, and the old and the new certificates verify."""
        async with session_at(self._west) as session:
            for erasure, old_certificate in self._certificates.items():
                new_certificate = await self._certificate_once_complete(session, erasure)
                old, new = (
                    verify_certificate(raw, session.genesis) for raw in (old_certificate, new_certificate)
                )
                assert (new.patient, new.ordered_by, new.epoch) == (old.patient, old.ordered_by, old.epoch)
                assert (new.compartment, len(new.keys)) == (old.compartment, len(old.keys))
                assert (new.complete, len(new.holders)) == (True, len(self._folders))
                assert {key.destroyed for key in new.keys} == {True}
        await wait_visible(*self._folders.values())
        for folder in self._folders.values():
            await wait_status(folder, lambda status: not status["recovery"]["lost_erasures"])
            async with session_at(folder) as session:
                for record in self._records.values():
                    assert await code_of(session.rpc.get_envelope(record.envelope)) == "vault.deleted"

    @property
    def _author(self):
        return self._records[self._cleo.identity].author

    @staticmethod
    async def _certificate_once_complete(session, erasure):
        """Wait until every holder has attested, and a category's key is destroyed too."""

        async def is_complete():
            entry = await session.state(ERASURES, erasure)
            return entry and entry.complete and (entry.compartment is None or entry.epoch is not None)

        await until(is_complete)
        return await sdk.erasure.certificate(session, erasure)
