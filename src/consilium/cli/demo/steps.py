"""Steps of the full demo (`proofs`): access log, accounting of disclosures, certified erasure and plaintext search."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path

from consilium.cli.demo.canaries import files_below, find, forms_of, needles_of, words_in
from consilium.cli.demo.tally import DemoFailed
from consilium.client.events import events_of
from consilium.client.operations.charts import disclosures
from consilium.client.operations.records import erasure
from consilium.client.operations.records.erasure_certificate import Certified, verify_certificate
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.contracts.access import accounting
from consilium.ledger import codec
from consilium.ledger.execution import EVENT_BYTES_MAX
from consilium.ledger.genesis import genesis_from_json, genesis_to_json
from consilium.runtime.retry import Retry

ATTEST_TIMEOUT_S = 90.0
ATTEST_POLL = Retry(first_s=0.5)
WORDS_EACH = 4
WORDS_MAX = 24


async def forget(owner: Session, say: Callable[[str], None]) -> Certified:
    """Erase all of the patient's records, wait for every holder to attest, and verify the certificate offline.

    Raises TimeoutError.
    """
    verdict, _ = await erasure.request(owner, "consent-withdrawn")
    say(
        f"  the ledger decides: {verdict.outcome}; {len(verdict.holders)} institutions must destroy their "
        "copies"
    )
    async with asyncio.timeout(ATTEST_TIMEOUT_S):
        await ATTEST_POLL.poll(lambda: erasure.status(owner, verdict.erasure), lambda status: status.complete)
    raw = await erasure.certificate(owner, verdict.erasure)
    genesis = genesis_from_json(genesis_to_json(owner.genesis))
    proved = await asyncio.to_thread(verify_certificate, raw, genesis)
    say(
        f"  all {len(proved.attested)} have attested; the certificate ({len(raw)} bytes) verifies offline, "
        f"and lists {len(proved.recipients)} past reader(s) to notify"
    )
    return proved


async def account(owner: Session, say: Callable[[str], None]) -> int:
    """Request the patient's accounting of disclosures, verify offline that it is complete, and return the number of
    entries.
    """
    found = await disclosures.consult(owner, owner.identity)
    genesis = genesis_from_json(genesis_to_json(owner.genesis))
    proved = await asyncio.to_thread(disclosures.verify, found.to_json(), genesis)
    kinds = [type(line.content) for line in proved.lines]
    say(
        f"  {proved.head.lines} entries, none missing: {kinds.count(accounting.Decided)} access decisions, "
        f"{kinds.count(accounting.Released)} releases that custodians attested, "
        f"{kinds.count(accounting.Consulted)} request(s) for this accounting"
    )
    return int(proved.head.lines)


def search(bundles: Sequence[bytes], folders: Sequence[Path], say: Callable[[str], None]) -> int:
    """Search all node files for the patients' names, addresses and identifiers, and return the number of search terms.

    Raises:
        DemoFailed: If one is found.
    """
    # Take the rarest few words of each bundle, because town and hospital names occur in many.
    rare = Counter(word for raw in bundles for word in words_in(raw))
    words = [word for raw in bundles for word in sorted(words_in(raw), key=lambda w: rare[w])[:WORDS_EACH]]
    needles = needles_of((), words[:WORDS_MAX])
    for seen in find(folders, needles):
        raise DemoFailed(f"{seen.file} contains {seen.form} at offset {seen.offset}")
    size = sum(path.stat().st_size for path in files_below(folders))
    say(
        f"{len(words[:WORDS_MAX])} names, addresses and numbers from the bundles, in {len(forms_of(''))} "
        f"encodings: none appears in the {size / 1e6:.0f} MB of files that the nodes store."
    )
    return len(words[:WORDS_MAX])


async def access_log(client: RpcClient, patient: bytes) -> list[bool]:
    """Return whether each access request for a patient was allowed, oldest first."""
    verdicts: list[bool] = []
    async for item in events_of(client, ["access.decided"], patient):
        data = codec.decode(item.event.data, accounting.AccessDecided, EVENT_BYTES_MAX)
        verdicts.append(all(line.allow for line in data.lines))
    return verdicts
