"""The default demo: a narrated story of one fictional patient on four local hospital nodes.

One hospital stores her records, another needs them, and the network decides according to her consent. Each step is
described after it has run. An unexpected result raises `DemoFailed`.
"""

from __future__ import annotations

import secrets
from collections.abc import Sequence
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
from consilium.client.operations.records import records as recording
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
"""The hospital that stores the records."""
AWAY: Final = 1
"""The hospital that requests the records."""
WITNESS: Final = 3
"""An uninvolved hospital, which still has the access log."""
PURPOSE: Final = "TREAT"
CLOCK_SKEW_MS: Final = 60_000
"""The consent is backdated by this much, because block time may lag behind the local clock."""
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

    async def tell(self, payloads: Sequence[recording.Payload]) -> Wallet:
        """Run the narrated demo scenario with the patient's validated records, and return her wallet."""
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

    async def _store_records(self, payloads: Sequence[recording.Payload]) -> None:
        home_name, away_name = HOSPITALS[HOME], HOSPITALS[AWAY]
        self._teller.heading(f"{home_name} stores {chart.GIVEN}'s records")
        hospital = self._hospitals[HOME]
        await recording.enrol(hospital, "patient", self._ada)
        owner = self._owner()
        co_custodian_clients = {session.identity: session.rpc for session in self._hospitals[AWAY : AWAY + 2]}
        wallet = await recording.open_compartments(
            owner, self._ada, hospital.identity, self._save_wallet, others=co_custodian_clients
        )
        import_result = await recording.import_records(
            hospital,
            wallet.identity,
            payloads,
            class_map=await recording.class_map_from(owner, wallet),
            vaults=tuple(co_custodian_clients.values()),
        )
        self._records = import_result.records
        self._originals = tuple(payload.raw for payload in payloads)
        self._teller.tell(
            f"{chart.GIVEN} {chart.FAMILY} is a fictional patient of {home_name}, which has just encrypted her "
            f"{len(payloads)} records. {away_name} and the others know that these exist, but cannot read them."
        )

    async def _show_denial(self) -> None:
        away_name = HOSPITALS[AWAY]
        self._teller.heading(f"{away_name} needs them, but may not read them")
        self._teller.tell(
            f"{chart.GIVEN} breaks a leg on a journey. The doctors at {away_name} need to know her allergies. "
            "They ask:"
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
            f"With her own key, she allows {away_name} to read her records for treatment until tomorrow. They ask "
            "again:"
        )
        resources = await self._request_records(expect_allowed=True)
        allergy = next((allergy_text for raw in resources if (allergy_text := chart.allergy_in(raw))), None)
        if allergy is None:
            raise DemoFailed("the record that the doctors need is missing")
        self._teller.tell(
            f"They read all {len(resources)} records, exactly as {HOSPITALS[HOME]} wrote them. One says:"
        )
        self._teller.row(f'"{allergy}"')
        return consent_id

    async def _revoke_and_show_log(self, consent_id: bytes) -> None:
        away_name = HOSPITALS[AWAY]
        self._teller.heading(f"{chart.GIVEN} withdraws her consent and sees who asked")
        await consenting.revoke(self._owner(), consent_id)
        self._teller.tell(f"She is home again. {away_name} asks once more:")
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
    if not ((folder / WALLET_FILE).is_file() and (folder / PASSPHRASE_FILE).is_file()):
        return None
    return wallets.load(folder / WALLET_FILE, files.read_secret(folder / PASSPHRASE_FILE))
