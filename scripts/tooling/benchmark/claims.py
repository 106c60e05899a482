"""`scripts/bench claims`: measure how long a gateway takes to accept one 837 file, and to submit its claims.

A claim is accepted once the 277CA reports that it is checked and stored in the durable queue. The time until the
ledger has every claim is reported separately.
"""

from __future__ import annotations

import argparse
import json
import time
from collections.abc import Callable, Sequence
from datetime import timedelta
from typing import Any, Final

from consilium.applications.claims import client
from consilium.applications.claims.cli.context import batching
from consilium.applications.claims.cli.payer import publish_plan
from consilium.applications.claims.database.store import BOOK_FILE, ClaimsDatabase
from consilium.applications.claims.formats import x12
from consilium.applications.claims.formats.fhir import read_covers
from consilium.applications.claims.tests.x12_messages import DAY, PLAN, Billed, Person, claims
from consilium.applications.claims.workflows.billing import Billing
from consilium.applications.claims.workflows.payer import PayerService
from consilium.client import in_parts
from consilium.client.operations.records import records
from consilium.client.wallet import Wallet
from consilium.formats import strict
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster
from scripts.tooling.benchmark import ceiling
from tests.cluster.application_gateway import gateway_of

QUIET: Final = {"log": {"level": "warning"}}
LINES: Final = (("99213", "150"), ("36415", "25.50"))
DAYS_MAX: Final = 300
"""Each claim of a member is for another day, and the plan's filing deadline is one year."""
PROGRESS: Final = Retry(first_s=0.5, max_s=1.0, within_s=3600)
TOKEN_S: Final = 200.0
"""The age at which the benchmark gets a new access token."""


def options(parser: argparse.ArgumentParser) -> None:
    """Add the command's options."""
    add = parser.add_argument
    add("--claims", type=int, default=5_000, help="claims of two lines in the file (default 5,000)")
    add("--patients", type=int, default=1_000, help="plan members to spread the claims over (default 1,000)")


async def run(arguments: argparse.Namespace, progress: Callable[[str], None]) -> dict[str, Any]:
    """Post the file to a provider's gateway on four validators. Raises SystemExit if a claim is rejected."""
    people = [Person(f"M{number:08}", "Ada") for number in range(min(arguments.patients, arguments.claims))]
    if arguments.claims > DAYS_MAX * len(people):
        raise SystemExit(f"error: --patients: a member can have at most {DAYS_MAX} claims")
    claim_file = claims(
        *(
            Billed(f"C{number}", people[number % len(people)], LINES, DAY - timedelta(number // len(people)))
            for number in range(arguments.claims)
        )
    )
    baseline = ceiling.measure()
    async with LocalCluster(4, settings=QUIET) as cluster:
        await _insure(cluster, people)
        progress(f"{len(people)} cards are registered")
        async with gateway_of(cluster, 0) as gateway:
            clinic = await gateway.service("claims.bill", "claims.read")
            started_s = time.perf_counter()
            reply = await clinic.post("/apps/claims/x12", claim_file, content_type="application/edi-x12")
            accepted_s = time.perf_counter() - started_s
            if reply.status != 200 or (accepted_count := _accepted(reply.body)) != arguments.claims:
                raise SystemExit(f"error: not every claim was accepted: {reply.text[:2000]}")
            progress(f"{accepted_count} claims were accepted in {accepted_s:.1f} s")
            renewed_s = started_s
            async for _ in PROGRESS.schedule():
                if time.perf_counter() - renewed_s > TOKEN_S:
                    clinic, renewed_s = await gateway.service("claims.read"), time.perf_counter()
                if not (queue := (await clinic.get("/apps/claims/queue")).json)["waiting"]:
                    break
            submitted_s = time.perf_counter() - started_s
        ledger_count = await _count_on_ledger(cluster)
    if ledger_count != arguments.claims:
        raise SystemExit(
            f"error: the ledger has {ledger_count} claims; the queue: {json.dumps(queue)[:2000]}"
        )
    figures = {
        "claims": arguments.claims,
        "members": len(people),
        "file_bytes": len(claim_file),
        "accepted_s": accepted_s,
        "accepted_per_s": arguments.claims / accepted_s,
        "on_ledger_s": submitted_s,
        "on_ledger_per_s": arguments.claims / submitted_s,
        "verify_ceiling_per_s": baseline.verifies_per_s,
        "accepted_to_ceiling": arguments.claims / accepted_s / baseline.verifies_per_s,
    }
    return {"rounds": [figures], "median": figures}


async def _insure(cluster: LocalCluster, people: Sequence[Person]) -> None:
    """Give each person coverage at the payer (node 1), and register their member cards at the provider (node 0)."""
    provider, payer = batching(cluster.session(0)), batching(cluster.session(1))
    plan = await publish_plan(payer, json.dumps(PLAN).encode(), "gold", 1)
    async with _store(cluster, 0) as provider_database, _store(cluster, 1) as payer_database:
        payer_service, billing = PayerService(payer, payer_database), Billing(provider, provider_database)

        async def cover(person: Person) -> Any:
            wallet = Wallet.create(person.member, "patient")
            await records.enrol(payer, "patient", wallet)
            (terms,) = read_covers(json.dumps(person.coverage()).encode())
            return await payer_service.cover(terms, wallet.identity, plan)

        with strict.collect():
            cards = await in_parts(people, cover)
        await cluster.wait_level()
        await in_parts(cards, lambda card: billing.register_card(card.shown))


def _store(cluster: LocalCluster, index: int) -> ClaimsDatabase:
    return ClaimsDatabase(cluster.nodes[index].path / BOOK_FILE)


def _accepted(response: bytes) -> int:
    """Count the claims that the 277CA accepts."""
    bodies = [
        transaction_set.body
        for interchange in x12.read(response)
        for transaction_set in interchange.accepted()
    ]
    levels = [
        path[-1] for body in bodies if isinstance(body, x12.ClaimStatus) for path in x12.walk(body.levels)
    ]
    return sum(
        tracking.statuses[0].action == "WQ"
        for level in levels
        if level.level == "PT"
        for tracking in level.tracking
    )


async def _count_on_ledger(cluster: LocalCluster) -> int:
    session = cluster.session(0)
    async with _store(cluster, 0) as store:
        claim_ids = await store.ids("provider", session.identity)
    return sum(claim is not None for claim in await client.look(session, claim_ids))
