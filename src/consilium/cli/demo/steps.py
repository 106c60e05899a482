"""Steps of the full demo (`proofs`): access log, accounting of disclosures, certified erasure and plaintext search."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path

from consilium.cli.demo.canaries import files_below, find, forms_of, needles_of, words_in
from consilium.cli.demo.tally import DemoFailed
from consilium.client.events import events_of
from consilium.client.operations.charts import disclosures, erasure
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
WORDS_PER_BUNDLE = 4
WORDS_MAX = 24


async def erase_and_verify(owner: Session, print_line: Callable[[str], None]) -> Certified:
    """Erase all of the patient's records, wait for every holder to attest, and verify the certificate offline.

    Raises TimeoutError.
    """
    verdict, _ = await erasure.request(owner, "consent-withdrawn")
    print_line(
        f"  the ledger decides: {verdict.outcome}; {len(verdict.holders)} institutions must destroy their "
        "copies"
    )
    async with asyncio.timeout(ATTEST_TIMEOUT_S):
        await ATTEST_POLL.poll(lambda: erasure.status(owner, verdict.erasure), lambda status: status.complete)
    certificate = await erasure.certificate(owner, verdict.erasure)
    genesis = genesis_from_json(genesis_to_json(owner.genesis))
    verified_certificate = await asyncio.to_thread(verify_certificate, certificate, genesis)
    print_line(
        f"  all {len(verified_certificate.attested)} have attested; "
        f"the certificate ({len(certificate)} bytes) verifies offline, "
        f"and lists {len(verified_certificate.recipients)} past reader(s) to notify"
    )
    return verified_certificate


async def verify_accounting(owner: Session, print_line: Callable[[str], None]) -> int:
    """Request the patient's accounting of disclosures, verify offline that it is complete, and return the number of
    entries.
    """
    accounting_report = await disclosures.consult(owner, owner.identity)
    genesis = genesis_from_json(genesis_to_json(owner.genesis))
    verified_report = await asyncio.to_thread(disclosures.verify, accounting_report.to_json(), genesis)
    entry_types = [type(line.content) for line in verified_report.lines]
    print_line(
        f"  {verified_report.head.lines} entries, none missing: "
        f"{entry_types.count(accounting.Decided)} access decisions, "
        f"{entry_types.count(accounting.Released)} releases that custodians attested, "
        f"{entry_types.count(accounting.Consulted)} request(s) for this accounting"
    )
    return int(verified_report.head.lines)


def search_for_plaintext(
    bundles: Sequence[bytes], folders: Sequence[Path], print_line: Callable[[str], None]
) -> int:
    """Search all node files for the patients' names, addresses and identifiers, and return the number of search terms.

    Raises:
        DemoFailed: If one is found.
    """
    # Take the rarest few words of each bundle, because town and hospital names occur in many.
    word_counts = Counter(word for raw in bundles for word in words_in(raw))
    words = [
        word
        for raw in bundles
        for word in sorted(words_in(raw), key=lambda word: word_counts[word])[:WORDS_PER_BUNDLE]
    ]
    needles = needles_of((), words[:WORDS_MAX])
    for match in find(folders, needles):
        raise DemoFailed(f"{match.file} contains {match.form} at offset {match.offset}")
    total_bytes = sum(path.stat().st_size for path in files_below(folders))
    print_line(
        f"{len(words[:WORDS_MAX])} names, addresses and numbers from the bundles, in {len(forms_of(''))} "
        f"encodings: none appears in the {total_bytes / 1e6:.0f} MB of files that the nodes store."
    )
    return len(words[:WORDS_MAX])


async def access_log(client: RpcClient, patient: bytes) -> list[bool]:
    """Return whether each access request for a patient was allowed, oldest first."""
    verdicts: list[bool] = []
    async for log_event in events_of(client, ["access.decided"], patient):
        decision = codec.decode(log_event.event.data, accounting.AccessDecided, EVENT_BYTES_MAX)
        verdicts.append(all(line.allow for line in decision.lines))
    return verdicts
