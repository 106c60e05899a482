"""A patient whose records the first member of a cluster imports through the SDK."""

import json
import uuid
from dataclasses import dataclass

from consilium import sdk
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.testkit.local_cluster import LocalCluster

NORTH, SOUTH = 0, 1


@dataclass
class Patient:
    """A patient of North."""

    cluster: LocalCluster
    wallet: Wallet

    @classmethod
    async def new(cls, cluster, *resources):
        patient = cls(cluster, Wallet.create("Ada", "patient"))
        patient.records = await patient.record(*resources)
        return patient

    @property
    def id(self):
        return self.wallet.identity.hex()

    @property
    def session(self):
        return self.cluster.session(NORTH, self.wallet)

    async def record(self, *resources):
        """Record resources, and return their record ids."""
        url = f"urn:uuid:{uuid.UUID(self.id)}"
        entries = [
            {"fullUrl": url, "resource": {"resourceType": "Patient", "birthDate": "1970", "gender": "male"}}
        ]
        for one in resources:
            subject = "patient" if one["resourceType"] == "AllergyIntolerance" else "subject"
            entries.append({"fullUrl": uuid.uuid4().urn, "resource": {**one, subject: {"reference": url}}})
        raw = json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()
        saved = [self.wallet]
        done = await sdk.fhir.import_bundle(
            self.cluster.session(NORTH), self.wallet, raw, self.cluster.clients, save=saved.append
        )
        self.wallet = saved[-1]
        await self.cluster.wait_level()
        return done.records[1:]

    async def consent(self, grantee=None, **options):
        grantee = grantee or self.cluster.session(SOUTH).identity
        until_ms = self.session.clock_ms + DAY_MS
        identifier, _ = await sdk.consent.grant(
            self.session, grantee, ["TREAT"], not_after_ms=until_ms, **options
        )
        await self.cluster.wait_level()
        return identifier
