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
from consilium.cli.demo.decision_text import answer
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
CLOCKS_MS: Final = 60_000
"""The consent is backdated by this much, because block time may lag behind the local clock."""
WALLET_FILE: Final = "ada.wallet"
PASSPHRASE_FILE: Final = "ada.passphrase"
PASSPHRASE_BYTES: Final = 16


class Story:
    """Runs the story on a demo network that is already running."""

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
        """Run the story with the patient's validated records, and return her wallet."""
        async with AsyncExitStack() as stack:
            for node in self._nodes:
                rpc = await stack.enter_async_context(RpcClient(node.url(), node.token()))
                self._hospitals.append(Session(rpc, self._genesis, node.institution()))
                # One hospital reads what another has just written, and its node may be a block behind.
                rpc.share_writes(self._hospitals[HOME].rpc)
            await self._keep(payloads)
            await self._refuse()
            consent = await self._allow()
            await self._end(consent)
            await doctor.employ(self._hospitals[AWAY], self._hospitals[WITNESS], self._nodes[AWAY], self._ada)
        return self._ada

    async def _keep(self, payloads: Sequence[recording.Payload]) -> None:
        home, away = HOSPITALS[HOME], HOSPITALS[AWAY]
        self._teller.heading(f"{home} stores {chart.GIVEN}'s records")
        hospital = self._hospitals[HOME]
        await recording.enrol(hospital, "patient", self._ada)
        owner = self._owner()
        others = {one.identity: one.rpc for one in self._hospitals[AWAY : AWAY + 2]}
        wallet = await recording.open_compartments(
            owner, self._ada, hospital.identity, self._save, others=others
        )
        imported = await recording.import_records(
            hospital,
            wallet.identity,
            payloads,
            class_map=await recording.class_map_from(owner, wallet),
            vaults=tuple(others.values()),
        )
        self._records = imported.records
        self._originals = tuple(payload.raw for payload in payloads)
        self._teller.tell(
            f"{chart.GIVEN} {chart.FAMILY} is a fictional patient of {home}, which has just encrypted her "
            f"{len(payloads)} records. {away} and the others know that these exist, but cannot read them."
        )

    async def _refuse(self) -> None:
        away = HOSPITALS[AWAY]
        self._teller.heading(f"{away} needs them, but may not read them")
        self._teller.tell(
            f"{chart.GIVEN} breaks a leg on a journey. The doctors at {away} need to know her allergies. "
            "They ask:"
        )
        await self._ask(expected=False)
        self._teller.tell("No single hospital decides that. The four do it together, by the same rules.")

    async def _allow(self) -> bytes:
        away = HOSPITALS[AWAY]
        self._teller.heading(f"{chart.GIVEN} gives her consent")
        now_ms = wall_ms()
        consent, _ = await consenting.grant(
            self._owner(),
            self._hospitals[AWAY].identity,
            [PURPOSE],
            not_before_ms=now_ms - CLOCKS_MS,
            not_after_ms=now_ms + DAY_MS,
        )
        self._teller.tell(
            f"With her own key, she allows {away} to read her records for treatment until tomorrow. They ask "
            "again:"
        )
        opened = await self._ask(expected=True)
        found = next((said for raw in opened if (said := chart.allergy_in(raw))), None)
        if found is None:
            raise DemoFailed("the record that the doctors need is missing")
        self._teller.tell(
            f"They read all {len(opened)} records, exactly as {HOSPITALS[HOME]} wrote them. One says:"
        )
        self._teller.row(f'"{found}"')
        return consent

    async def _end(self, consent: bytes) -> None:
        away = HOSPITALS[AWAY]
        self._teller.heading(f"{chart.GIVEN} withdraws her consent and sees who asked")
        await consenting.revoke(self._owner(), consent)
        self._teller.tell(f"She is home again. {away} asks once more:")
        await self._ask(expected=False)
        lines = await accesses_of(self._hospitals[WITNESS].rpc, self._ada.identity)
        asked = {line.transaction: line for line in lines}
        if [line.allow for line in asked.values()] != [False, True, False]:
            raise DemoFailed(
                f"the access log at {HOSPITALS[WITNESS]} does not match the requests that were made"
            )
        self._teller.tell(
            "Every request is in the same access log at all four hospitals, and none of them can remove it:"
        )
        for line in asked.values():
            self._teller.row(self._log_line(line))

    def _log_line(self, line: AccessLine) -> str:
        names = {one.identity: name for one, name in zip(self._hospitals, HOSPITALS, strict=True)}
        moment = datetime.fromtimestamp(line.time_ms / 1000).strftime("%H:%M:%S")
        verdict = "was allowed to read" if line.allow else "was refused"
        return f"{moment}  {names[line.reader]} {verdict}"

    async def _ask(self, *, expected: bool) -> list[bytes]:
        """Request all records as the second hospital, and return them, or an empty list if access is denied."""
        reader = self._hospitals[AWAY]
        asked = await reading.request(reader, PURPOSE, record_ids=self._records)
        if asked.allowed is not expected:
            raise DemoFailed(
                f"the answer was {'yes' if asked.allowed else 'no'}, but the opposite was expected"
            )
        bases = {verdict.basis for verdict in asked.decision.verdicts}
        self._teller.answer(answer(asked.allowed, bases, chart.GIVEN), asked.allowed)
        if not asked.allowed:
            return []
        found = await reading.fetch(reader, asked, *(one.rpc for one in self._hospitals[:WITNESS]))
        opened = {one.record: one.payload for one in found}
        if [opened.get(record) for record in self._records] != list(self._originals):
            raise DemoFailed("the records that were read differ from those that were imported")
        return list(self._originals)

    def _owner(self) -> Session:
        return Session(self._hospitals[HOME].rpc, self._genesis, self._ada)

    def _save(self, wallet: Wallet) -> None:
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
