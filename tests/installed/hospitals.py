"""Hospitals that are set up with the files of the page "Set up a member", and whose staff use only their gateway."""

import asyncio
import json
import os
import secrets
import shutil
import ssl
import stat
import tempfile
import tomllib
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web

from consilium.config.layout import node_config
from consilium.config.portal_address import addresses
from consilium.gateway.protocols.smart.clients import PORTAL, PORTAL_SCOPE
from consilium.runtime.net.ports import Reservation
from tests.architecture.docs_fixtures import code_blocks
from tests.cluster.smart_login import log_in
from tests.installed.installation import Terminal, eventually, send_over_mllp
from tests.unit.gateway.protocols.smart.hospital import BACK, Provider, serving

PAGE = "docs/guides/operators/install.md"
MEMBER_FILE, FOUNDERS_FILE, TRIAL_PORTS = code_blocks(PAGE, "toml")
(ADMISSION,) = code_blocks(PAGE, "hl7")
NAMES_BY_CARD = {"st-anna": "St. Anna", "north": "North", "harbour": "Harbour", "valley": "Valley"}
PORTS_PER_MEMBER = 5
WITHOUT_HARDENING = {'operators = ["anna.json", "ben.json"]\n': "", '[keys.offline]\npublic_key = ""\n': ""}
"""`tests/cluster/test_member_setup.py` also follows the page's step that protects the keys."""
EHR_SCOPE = "openid fhirUser user/*.cruds"
CLIENT = f'\n[clients.growth]\nname = "EHR"\nredirects = ["{BACK}"]\nscope = "{EHR_SCOPE}"\n'


class RefreshingProvider(Provider):
    """A provider that issues refresh tokens, with which the preset's gateway checks a login."""

    async def _token(self, request):
        is_refresh = (await request.post())["grant_type"] == "refresh_token"
        tokens = {"access_token": "a"} if is_refresh else json.loads((await super()._token(request)).text)
        return web.json_response({**tokens, "refresh_token": "r"})


@contextmanager
def other_disk(folder):
    """Yield a temporary folder on another file system."""
    for parent in ("/dev/shm", "/tmp", "/var/tmp"):
        if os.access(parent, os.W_OK) and os.stat(parent)[stat.ST_DEV] != folder.stat().st_dev:
            with tempfile.TemporaryDirectory(dir=parent) as other_folder:
                yield Path(other_folder)
            return
    pytest.skip("the pilot preset needs a second file system for backups")


def replaced(text, replacements):
    for example, value in replacements.items():
        assert example in text, example
        text = text.replace(example, value)
    return text


def write_files(folder, name, ports, backup_folder, issuer):
    """Write the page's files into a new folder, with one member's values. The last port takes the feed."""
    text = replaced(MEMBER_FILE, {"[gateway]\nmllp_port = 2575\n": ""})
    text += TRIAL_PORTS + CLIENT + '\n[p2p]\nhost = "127.0.0.1"\n'
    if ssl.OPENSSL_VERSION_INFO < (3, 5):
        text += "\n[node]\nrequire_hybrid_tls = false\n"  # The preset's error message asks for this.
    values = {
        "node.st-anna.example:7100": f"127.0.0.1:{ports[0]}",
        **{
            f"= {example_port}\n": f"= {port}\n"
            for example_port, port in zip((7201, 7301, 7401, 2501), ports[1:], strict=True)
        },
        "St. Anna": name,
        "/srv/backups/consilium": str(backup_folder),
        "https://login.st-anna.example": issuer,
    }
    folder.mkdir()
    (folder / "member.toml").write_text(replaced(text, values))
    (folder / "network.toml").write_text(FOUNDERS_FILE)
    (folder / "staff.csv").write_text(*code_blocks(PAGE, "csv"))
    (folder / "drugs.csv").write_text(code_blocks("docs/guides/operators/terminology.md", "csv")[0])


@dataclass(frozen=True)
class Patient:
    """A person as the feeds describe her. Every hospital gives her the same record number under its own issuer."""

    given: str
    family: str
    born: str
    national_number: str
    record_number: str


MIRELA = Patient("Mirela", "Dorvasel", "19720821", "536-20-1010", "A10")


class Staff:
    """The doctor and the receptionist of one hospital, and its feed. `index` is its place among the founders."""

    def __init__(self, index, mllp_port):
        self.system = f"urn:oid:2.999.7.{index + 1}"
        self.mllp_port = mllp_port
        self.fhir = self.doctor = self.receptionist = None

    async def log_in(self, stack, provider, fhir, node_folder):
        """Log the doctor in to her EHR, and the receptionist to the portal."""
        self.fhir, clients, portal = fhir, [], addresses(node_config(node_folder))[0]
        applications = {"grace": (EHR_SCOPE,), "omar": (PORTAL_SCOPE, PORTAL, portal)}
        for login, application in applications.items():
            http = await stack.enter_async_context(
                aiohttp.ClientSession(cookie_jar=aiohttp.CookieJar(unsafe=True))
            )
            provider.subject, provider.claims = f"id-of-{login}", {"preferred_username": login}
            tokens = await log_in(http, fhir, *application)
            http.headers["Authorization"] = f"Bearer {tokens['access_token']}"
            clients.append(http)
        self.doctor, self.receptionist = clients

    def admission(self, patient, allergy=""):
        """Return the page's message for this hospital, a patient and today."""
        national_number = "~536-20-1010^^^SSA&2.16.840.1.113883.4.1&ISO^SS"
        values = {
            "20270102": f"{datetime.now(UTC):%Y%m%d}",
            "ADT^A01|1|": f"ADT^A01|{secrets.token_hex(4)}|",
            "|V1|": f"|V{patient.record_number}|",
            "|A10^^^ANNA&2.999.7.1": f"|{patient.record_number}^^^ANNA&{self.system.removeprefix('urn:oid:')}",
            national_number: patient.national_number
            and national_number.replace("536-20-1010", patient.national_number),
            "Dorvasel^Mirela||19720821": f"{patient.family}^{patient.given}||{patient.born}",
            "AL1|1|DA|7980^Penicillin G^RXNORM|SV|Anaphylaxis\n": allergy
            and f"AL1|1|DA|^{allergy}|SV|Anaphylaxis\n",
        }
        return replaced(ADMISSION, values)

    async def admit(self, patient, allergy=""):
        """Send an admission, and return the account that the patient's record number then opens."""
        assert "MSA|AA" in await send_over_mllp(self.admission(patient, allergy), self.mllp_port)
        return await self.account(patient)

    async def account(self, patient):
        number = f"{self.system}|{patient.record_number}"
        _, answer = await eventually(
            lambda: self.get("Patient/$ihe-pix", sourceIdentifier=number), lambda reply: reply[0] == 200
        )
        (target,) = (part for part in answer["parameter"] if part["name"] == "targetId")
        return target["valueReference"]["reference"].rpartition("/")[2]

    async def get(self, path, **parameters):
        async with self.doctor.get(f"{self.fhir}/{path}", params=parameters) as response:
            return response.status, await response.json()

    async def allergies(self, account, path="AllergyIntolerance?patient={}"):
        """Return the allergies in the doctor's usual chart, or the error while the admission is not recorded yet."""
        status, answer = await self.get(path.format(account))
        if status != 200:
            return answer
        resources = [entry["resource"] for entry in answer.get("entry", ())]
        return sorted(one["code"]["text"] for one in resources if one["resourceType"] == "AllergyIntolerance")

    async def wait_for_allergies(self, account, *expected):
        await eventually(lambda: self.allergies(account), lambda allergies: allergies == sorted(expected))

    async def desk(self, account):
        """Return what reception's page shows."""
        async with self.receptionist.get(self._desk_url(account)) as response:
            assert response.status == 200, await response.text()
            return await response.json()

    async def wait_for_choice(self, account, decision):
        await eventually(
            lambda: self.desk(account), lambda desk: (desk["choice"] or {}).get("decision") == decision
        )

    async def choose(self, account, decision):
        """Record a signed form, as reception's page does."""
        form = {"form": secrets.token_hex(16), "decision": decision, "evidence": "signed"}
        async with self.receptionist.post(f"{self._desk_url(account)}/choice", json=form) as response:
            assert response.status in (200, 202), await response.text()

    def _desk_url(self, account):
        return f"{self.fhir.removesuffix('/fhir')}/staff/sharing/{account}"


class Hospital(Staff):
    """A hospital with its operator's terminal. `applied` is the result of the last `apply` of its set-up."""

    def __init__(self, index, mllp_port, terminal):
        super().__init__(index, mllp_port)
        self.terminal, self.folder, self.applied = terminal, terminal.folder, None

    async def run(self, words, *arguments, status=0):
        return await self.terminal.consilium(words, *arguments, "--node", "node", status=status)

    async def apply(self, *options):
        return await self.terminal.consilium("apply member.toml", *options)


@asynccontextmanager
async def founded_hospitals(programs, folder, count, sharing, settings=""):
    """Found and start a network of two or three, as the page says. `settings` is added to each member's file."""
    cards = list(NAMES_BY_CARD)[:count]
    founders_file = replaced(
        FOUNDERS_FILE,
        {
            json.dumps(tomllib.loads(FOUNDERS_FILE)["members"]): json.dumps(
                [f"{card}.json" for card in cards]
            ),
            'sharing = "opt-in"\n': sharing and f'sharing = "{sharing}"\n',
        },
    )
    provider, hospitals = RefreshingProvider(), []
    async with AsyncExitStack() as stack:
        provider.issuer = await stack.enter_async_context(serving(provider.routes()))
        backups = stack.enter_context(other_disk(folder))
        reservation = stack.enter_context(Reservation(count * PORTS_PER_MEMBER))
        for index, card in enumerate(cards):
            ports = reservation.ports[index::count]
            write_files(folder / card, NAMES_BY_CARD[card], ports, backups / card, provider.issuer)
            (folder / card / "network.toml").write_text(founders_file)
            member_file = folder / card / "member.toml"
            member_file.write_text(replaced(member_file.read_text(), WITHOUT_HARDENING) + settings)
            hospitals.append(Hospital(index, ports[-1], Terminal(programs, folder / card)))
        await asyncio.gather(*(hospital.apply() for hospital in hospitals))
        for card in cards:
            for hospital in hospitals:
                shutil.copy(folder / card / "node" / "card.json", hospital.folder / f"{card}.json")
        await asyncio.gather(*(hospital.apply() for hospital in hospitals))
        reservation.yield_to_nodes()
        for hospital in hospitals:
            (hospital.folder / "recovery.key").unlink()
            await stack.enter_async_context(hospital.terminal.server("node", "start", "node"))
        # The gateways start last, so that only `apply` can have set up the key for tags.
        outcomes = await asyncio.gather(*(hospital.apply("--wait", "3m") for hospital in hospitals))
        async with asyncio.TaskGroup() as group:
            starts = [
                group.create_task(stack.enter_async_context(hospital.terminal.gateway("node")))
                for hospital in hospitals
            ]
        for hospital, outcome, start in zip(hospitals, outcomes, starts, strict=True):
            hospital.applied = outcome
            await hospital.log_in(stack, provider, start.result()["url"], hospital.folder / "node")
        yield hospitals
