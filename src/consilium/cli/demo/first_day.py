"""The demo's first day: two hospitals get only their HL7 v2 feeds, and one agreement shows the outside allergy.

Both hospitals' gateways run as separate processes, and the staff use the routes that the portal uses.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, closing
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

from consilium.appkit.demo_network import DemoSite
from consilium.appkit.policy.roles import CLINICIAN
from consilium.cli.demo import doctor
from consilium.cli.demo.roles.institutions import Institution, open_institutions
from consilium.cli.demo.tally import DemoFailed
from consilium.client.operations.consent import sharing
from consilium.client.operations.network import governance
from consilium.ledger.errors import DETAIL_CHARS_MAX, Refused
from consilium.runtime.clock import monotonic_s, wall_ms
from consilium.runtime.net.listener import LOOPBACK
from consilium.runtime.net.ports import reserve_port
from consilium.runtime.retry import Retry
from consilium.testkit.cluster import processes

GIVEN: Final = "Mirela"
FAMILY: Final = "Dorvasel"
ALLERGY: Final = "Penicillin"
DOCTOR: Final = "Dr. Varga"
RECEPTIONIST: Final = "Admissions desk"
HOLDER: Final = DemoSite.UNIVERSITY
READER: Final = DemoSite.HOSPITAL
STEP_TIMEOUT_S: Final = 120.0
POLL: Final = Retry(first_s=0.1, max_s=0.3, within_s=STEP_TIMEOUT_S)


class FirstDay:
    """Runs the first day on a network of four. `stack` closes its connections, and methods raise `DemoFailed`."""

    def __init__(self, folder: Path, stack: AsyncExitStack) -> None:
        self._folder = folder
        self._stack = stack
        self._hospitals: Sequence[Institution] = ()

    async def connect_feeds(self, check: Callable[[], None], *, keeps_gateways: bool) -> None:
        """Vote for opt-in, start both gateways, and send each an admission. `check` may raise to end the start."""
        self._hospitals = await open_institutions(self._folder, self._stack)
        await asyncio.gather(
            self._vote(), *(self._feed(site, check, keeps_gateways) for site in (HOLDER, READER))
        )

    async def share(self, holder_name: str, reader_name: str, tell: Callable[[str], None]) -> int:
        """Record the patient's agreement, and return the milliseconds until her chart has the outside allergy."""
        reader = self._hospitals[READER]
        await asyncio.gather(
            reader.employ(DOCTOR, [CLINICIAN]), reader.employ(RECEPTIONIST, ["recovery.receptionist"])
        )
        account = await _wait_for(self._account, bool, "the admission was not recorded")
        desk = f"/staff/sharing/{account}"
        await _wait_for(
            lambda: reader.client(RECEPTIONIST).request("GET", desk), bool, "the desk did not open"
        )
        await _wait_for(lambda: self._allergies(account), lambda found: not found, "the chart was not empty")
        tell(
            f"{GIVEN} {FAMILY} has no phone. {holder_name} and {reader_name} have each admitted her under their own "
            f"record number, and their systems have sent the usual HL7 v2 messages. {DOCTOR} opens her chart at "
            f"{reader_name}, and finds no allergy."
        )
        start_s = monotonic_s()
        form = {"form": secrets.token_hex(16), "decision": "agreed", "evidence": "signed"}
        await reader.client(RECEPTIONIST).request("POST", f"{desk}/choice", form)
        await _wait_for(
            lambda: self._allergies(account), lambda found: found == [ALLERGY], "the allergy did not appear"
        )
        elapsed_s = monotonic_s() - start_s
        tell(
            f"She signs one form at reception, and {reader_name} finds her at {holder_name} automatically. "
            f"After {elapsed_s:.1f} seconds, the same chart shows her allergy from {holder_name}: {ALLERGY}."
        )
        return round(elapsed_s * 1000)

    async def _vote(self) -> None:
        """Make every hospital a provider, except the one that runs a health plan."""
        proposer, *voters = (hospital.session for hospital in self._hospitals[: DemoSite.INSURER])
        providers = [session.identity for session in (proposer, *voters)]
        proposal_id, *_ = await sharing.propose(proposer, "opt-in", providers)
        await asyncio.gather(*(governance.vote(voter, proposal_id) for voter in voters))

    async def _feed(self, site: DemoSite, check: Callable[[], None], keeps_gateway: bool) -> None:
        hospital, owner = self._hospitals[site], None if keeps_gateway else self._stack
        with reserve_port(LOOPBACK, 0) as port:
            if not await asyncio.to_thread(doctor.open_endpoint, hospital.node, check, port, owner):
                reason = processes.exit_reason(hospital.node.path, DETAIL_CHARS_MAX, doctor.LOG_FILE)
                raise DemoFailed(f"a gateway did not start. Its log ends with:\n{reason}")
        await hospital.start_gateway()
        try:
            async with asyncio.timeout(STEP_TIMEOUT_S):
                reader, writer = await asyncio.open_connection(LOOPBACK, port)
                with closing(writer):
                    writer.write(b"\x0b" + _admission(site).encode() + b"\x1c\r")
                    acknowledgement = await reader.readuntil(b"\x1c\r")
        except (OSError, EOFError) as error:
            raise DemoFailed(f"a gateway did not take its feed: {error!r}") from None
        if b"MSA|AA|" not in acknowledgement:
            raise DemoFailed(f"a gateway refused the admission: {acknowledgement.decode(errors='replace')}")

    async def _account(self) -> str:
        number = quote(f"urn:oid:{_issuer(READER)}|{_record_number(READER)}")
        answer = await self._get(f"Patient/$ihe-pix?sourceIdentifier={number}")
        (target,) = (part for part in answer["parameter"] if part["name"] == "targetId")
        return str(target["valueReference"]["reference"]).rpartition("/")[2]

    async def _allergies(self, account: str) -> list[str]:
        bundle = await self._get(f"AllergyIntolerance?patient={account}")
        resources = [entry["resource"] for entry in bundle.get("entry", ())]
        return [
            resource["code"]["text"]
            for resource in resources
            if resource["resourceType"] == "AllergyIntolerance"
        ]

    async def _get(self, path: str) -> Any:
        return await self._hospitals[READER].client(DOCTOR).request("GET", f"/fhir/{path}")


async def _wait_for[T](ask: Callable[[], Awaitable[T]], is_done: Callable[[T], bool], failure: str) -> T:
    """Return the first answer that is done. A gateway refuses some requests until it has recorded the admission."""
    detail = ""
    async for _ in POLL.schedule():
        try:
            if is_done(answer := await ask()):
                return answer
        except Refused as refusal:
            detail = f" ({refusal.detail})"
    raise DemoFailed(f"{failure} within {STEP_TIMEOUT_S:.0f} seconds{detail}")


def _issuer(site: DemoSite) -> str:
    return f"2.999.7.{site + 1}"


def _record_number(site: DemoSite) -> str:
    return f"M{site + 1}0417"


def _admission(site: DemoSite) -> str:
    """Return a hospital's ADT^A01 message. Only the holder's has the allergy."""
    now = f"{datetime.fromtimestamp(wall_ms() / 1000, UTC):%Y%m%d%H%M%S%z}"
    numbers = (
        f"{_record_number(site)}^^^&{_issuer(site)}&ISO^MR~536-20-1010^^^SSA&2.16.840.1.113883.4.1&ISO^SS"
    )
    segments = [
        rf"MSH|^~\&|HIS|H{site + 1}|CONSILIUM|H{site + 1}|{now}||ADT^A01|1|P|2.5.1",
        f"PID|1||{numbers}||{FAMILY}^{GIVEN}||19720821|F",
        f"PV1|1|I{'|' * 17}V{_record_number(site)}{'|' * 25}{now}",
    ]
    if site == HOLDER:
        segments.append(f"AL1|1|DA|^{ALLERGY}|SV|Anaphylaxis")
    return "".join(f"{segment}\r" for segment in segments)
