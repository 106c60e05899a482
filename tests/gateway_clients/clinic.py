"""A hospital records a patient, who lets a clinic read; the clinic's systems ask their own endpoint."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

from consilium import sdk
from consilium.client.wallet import Wallet
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.synthetic.patients import generate_bundle
from tests.cluster.endpoint import Endpoint, endpoint_of

HOSPITAL, CLINIC = 0, 1
RECORDS = 60
DAY_MS = 86_400_000


@dataclass(frozen=True)
class Treated:
    """`patient` is the id at the endpoint, `observations` how many the chart has; `lee` works for the clinic."""

    cluster: LocalCluster
    patient: str
    observations: int
    lee: bytes


@dataclass(frozen=True)
class Clinic:
    """`patient` and `observations` as of `Treated`."""

    endpoint: Endpoint
    patient: str
    observations: int


@asynccontextmanager
async def treated() -> AsyncIterator[Treated]:
    """Start a real network of the hospital and the clinic."""
    async with LocalCluster(nodes=2) as cluster:
        ada, lee = Wallet.create("Ada", "patient"), Wallet.create("Lee", "practitioner")
        kept: list[Wallet] = []
        bundle = generate_bundle(1, RECORDS)
        await sdk.fhir.import_bundle(
            cluster.session(HOSPITAL), ada, bundle, cluster.clients, save=kept.append
        )
        await sdk.records.enrol(cluster.session(CLINIC), "practitioner", lee)
        owner, clinic = cluster.session(HOSPITAL, kept[-1]), cluster.session(CLINIC)
        await sdk.consent.grant(
            owner,
            clinic.identity,
            ["TREAT"],
            not_after_ms=owner.clock_ms + DAY_MS,
            compartments=sdk.consent.EVERYTHING,
        )
        types = [one["resource"]["resourceType"] for one in json.loads(bundle)["entry"]]
        yield Treated(cluster, ada.identity.hex(), types.count("Observation"), lee.identity)


@asynccontextmanager
async def opened() -> AsyncIterator[Clinic]:
    """The same, with the clinic's endpoint beside its node, for Lee."""
    async with treated() as made, endpoint_of(made.cluster, CLINIC, made.lee) as endpoint:
        yield Clinic(endpoint, made.patient, made.observations)
