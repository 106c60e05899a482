"""The default demo: a narrated story of one fictional patient on four local hospital nodes.

Two hospitals store her records, her doctor at a third needs them, and the network decides according to her consent.
Each step is described after it has run. An unexpected result raises `DemoFailed`.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack
from datetime import datetime
from pathlib import Path
from typing import Final

from consilium.appkit.demo_output import Teller
from consilium.cli.demo import chart, doctor
from consilium.cli.demo.decision_text import describe_decision
from consilium.cli.demo.tally import DemoFailed
from consilium.client import wallet as wallets
from consilium.client.operations.charts import access as reading
from consilium.client.operations.consent import consent as consenting
from consilium.client.operations.network.history import AccessLine, accesses_of
from consilium.client.operations.records import records as recording, writing
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.client.wallet.file import LOCAL_COST
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.runtime import files
from consilium.runtime.clock import wall_ms
from consilium.testkit.cluster.folder import NodeFolder, cluster_genesis, open_cluster

HOSPITALS: Final = ("St. Anna", "Riverside", "Northgate", "Oak Hill")
HOME: Final = 0
"""The hospital that enrols the patient, and stores most of her records."""
AWAY: Final = 1
"""The hospital that requests the records."""
SECOND_AUTHOR: Final = 2
"""The other hospital that has written records."""
WITNESS: Final = 3
"""An uninvolved hospital, which still has the access log."""
PURPOSE: Final = "TREAT"
CLOCK_SKEW_MS: Final = 60_000
"""The consent is backdated by this much, because block time may lag behind the local clock."""
TREATMENT_MS: Final = 29 * DAY_MS
"""How long the patient lets the three hospitals add to her chart."""
WALLET_FILE: Final = "ada.wallet"
PASSPHRASE_FILE: Final = "ada.passphrase"
PASSPHRASE_BYTES: Final = 16


class Story:
    """Runs the narrated demo scenario on a network that is already running."""

    def __init__(self, folder: Path, teller: Teller) -> None:
        self._folder = folder
        self._teller = teller
        self._nodes: list[NodeFolder] = open_cluster(folder)
        self._genesis = cluster_genesis(folder)
        self._hospitals: list[Session] = []
        self._ada = Wallet.create(chart.GIVEN, "patient")
        self._records: tuple[bytes, ...] = ()
        self._originals: tuple[bytes, ...] = ()

    async def tell(self, payloads: Mapping[int, Sequence[recording.Payload]]) -> Wallet:
        """Run the narrated demo scenario with each hospital's validated records, and return the patient's wallet."""
        async with AsyncExitStack() as stack:
            for node in self._nodes:
                rpc = await stack.enter_async_context(RpcClient(node.url(), node.token()))
                self._hospitals.append(Session(rpc, self._genesis, node.institution()))
                # One hospital reads what another has just written, and its node may be a block behind.
                rpc.share_writes(self._hospitals[HOME].rpc)
            await self._store_records(payloads)
            await self._show_denial()
            consent_id = await self._grant_consent()
            await self._revoke_and_show_log(consent_id)
            await doctor.employ(self._hospitals[AWAY], self._hospitals[WITNESS], self._nodes[AWAY], self._ada)
        return self._ada

    async def _store_records(self, payloads: Mapping[int, Sequence[recording.Payload]]) -> None:
        self._teller.heading(f"{chart.GIVEN} is a patient of three hospitals")
        hospital = self._hospitals[HOME]
        await recording.enrol(hospital, "patient", self._ada)
        owner = self._owner()
        co_custodian_clients = {session.identity: session.rpc for session in self._hospitals[AWAY : AWAY + 2]}
        wallet = await recording.open_compartments(
            owner, self._ada, hospital.identity, self._save_wallet, others=co_custodian_clients
        )
        until_ms = wall_ms() + TREATMENT_MS
        # The orders let the hospitals write. Only her consent lets one read what the others have written.
        authors = (hospital.identity, *co_custodian_clients)
        class_map, _ = await asyncio.gather(
            recording.class_map_from(owner, wallet),
            asyncio.gather(*(writing.order(owner, wallet.identity, author, until_ms) for author in authors)),
        )
        custodians = self._hospitals[:WITNESS]
        imports = await asyncio.gather(
            *(
                recording.import_records(
                    custodians[author],
                    wallet.identity,
                    payloads[author],
                    class_map=class_map,
                    vaults=[session.rpc for session in custodians if session is not custodians[author]],
                )
                for author in payloads
            )
        )
        self._records = tuple(record for imported in imports for record in imported.records)
        self._originals = tuple(payload.raw for author in payloads for payload in payloads[author])
        self._teller.tell(
            f"{chart.GIVEN} {chart.FAMILY} is fictional. {HOSPITALS[HOME]} treats her diabetes, and "
            f"{HOSPITALS[SECOND_AUTHOR]} treated her knee. They have just encrypted her {len(self._records)} "
            f"records. Her family doctor, {doctor.NAME}, works at {HOSPITALS[AWAY]}."
        )

    async def _show_denial(self) -> None:
        away_name = HOSPITALS[AWAY]
        self._teller.heading(f"{away_name} needs her records, but may not read them")
        self._teller.tell(
            f"{chart.GIVEN} has a sore throat and a fever. Before {doctor.NAME} prescribes an antibiotic, "
            f"{away_name} asks for her records:"
        )
        await self._request_records(expect_allowed=False)
        self._teller.tell("No single hospital decides that. The four do it together, by the same rules.")

    async def _grant_consent(self) -> bytes:
        away_name = HOSPITALS[AWAY]
        self._teller.heading(f"{chart.GIVEN} gives her consent")
        now_ms = wall_ms()
        consent_id, _ = await consenting.grant(
            self._owner(),
            self._hospitals[AWAY].identity,
            [PURPOSE],
            not_before_ms=now_ms - CLOCK_SKEW_MS,
            not_after_ms=now_ms + DAY_MS,
        )
        self._teller.tell(
            f"With her own key, she allows {away_name} to read her records for treatment until tomorrow. "
            f"{away_name} asks again:"
        )
        resources = await self._request_records(expect_allowed=True)
        allergy = next((allergy_text for raw in resources if (allergy_text := chart.allergy_in(raw))), None)
        if allergy is None:
            raise DemoFailed("the record that the doctors need is missing")
        self._teller.tell(
            f"It reads all {len(resources)} records, exactly as they were written. One from {HOSPITALS[HOME]} says:"
        )
        self._teller.row(f'"{allergy}"')
        return consent_id

    async def _revoke_and_show_log(self, consent_id: bytes) -> None:
        away_name = HOSPITALS[AWAY]
        self._teller.heading(f"{chart.GIVEN} withdraws her consent and sees who asked")
        await consenting.revoke(self._owner(), consent_id)
        self._teller.tell(f"She can change her mind at any time. {away_name} asks once more:")
        await self._request_records(expect_allowed=False)
        log_lines = await accesses_of(self._hospitals[WITNESS].rpc, self._ada.identity)
        lines_by_transaction = {line.transaction: line for line in log_lines}
        if [line.allow for line in lines_by_transaction.values()] != [False, True, False]:
            raise DemoFailed(
                f"the access log at {HOSPITALS[WITNESS]} does not match the requests that were made"
            )
        self._teller.tell(
            "Every request is in the same access log at all four hospitals, and none of them can remove it:"
        )
        for line in lines_by_transaction.values():
            self._teller.row(self._log_line(line))

    def _log_line(self, access_line: AccessLine) -> str:
        names_by_id = {
            session.identity: name for session, name in zip(self._hospitals, HOSPITALS, strict=True)
        }
        time_text = datetime.fromtimestamp(access_line.time_ms / 1000).strftime("%H:%M:%S")
        verdict = "was allowed to read" if access_line.allow else "was refused"
        return f"{time_text}  {names_by_id[access_line.reader]} {verdict}"

    async def _request_records(self, *, expect_allowed: bool) -> list[bytes]:
        """Request all records as the second hospital, and return them, or an empty list if access is denied."""
        reader = self._hospitals[AWAY]
        access_request = await reading.request(reader, PURPOSE, record_ids=self._records)
        if access_request.allowed is not expect_allowed:
            raise DemoFailed(
                f"the answer was {'yes' if access_request.allowed else 'no'}, but the opposite was expected"
            )
        bases = {verdict.basis for verdict in access_request.decision.verdicts}
        self._teller.answer(
            describe_decision(access_request.allowed, bases, chart.GIVEN), access_request.allowed
        )
        if not access_request.allowed:
            return []
        fetched_records = await reading.fetch(
            reader, access_request, *(session.rpc for session in self._hospitals[:WITNESS])
        )
        payloads_by_id = {fetched_record.record: fetched_record.payload for fetched_record in fetched_records}
        if [payloads_by_id.get(record_id) for record_id in self._records] != list(self._originals):
            raise DemoFailed("the records that were read differ from those that were imported")
        return list(self._originals)

    def _owner(self) -> Session:
        return Session(self._hospitals[HOME].rpc, self._genesis, self._ada)

    def _save_wallet(self, wallet: Wallet) -> None:
        """Save the patient's wallet and passphrase, so that the user can run commands as her."""
        self._ada = wallet
        passphrase = secrets.token_hex(PASSPHRASE_BYTES)
        wallets.save(wallet, self._folder / WALLET_FILE, passphrase, LOCAL_COST)
        files.create_secret(self._folder / PASSPHRASE_FILE, passphrase)


def patient_of(folder: Path) -> Wallet | None:
    """Return the demo patient's wallet, or None if the demo stopped before creating it."""
    if not (files.is_file(folder / WALLET_FILE) and files.is_file(folder / PASSPHRASE_FILE)):
        return None
    return wallets.load(folder / WALLET_FILE, files.read_secret(folder / PASSPHRASE_FILE))
