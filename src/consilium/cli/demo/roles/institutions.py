"""Access the sessions, databases, gateways, staff and patients of the demo's hospitals while their data is seeded."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any, Final

import aiohttp

from consilium.appkit.demo_actors import acting_as
from consilium.appkit.demo_network import DemoPatient, DemoSite, DemoStaff
from consilium.appkit.policy.roles import CLINICIAN
from consilium.cli.demo import doctor
from consilium.cli.demo.roles import family, patients
from consilium.cli.demo.roles.gateway_client import REQUEST_TIMEOUT, GatewayClient
from consilium.client.events import wait_until_visible
from consilium.client.operations.records import records
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.config.loader import toml_of
from consilium.config.staff_names import note_login
from consilium.contracts.people import identity
from consilium.database import Database, open_database
from consilium.database.managed_wallets import ManagedWallets
from consilium.gateway.protocols.applications.roles import StaffRoles
from consilium.gateway.protocols.applications.settings import SETTINGS_FILE
from consilium.gateway.protocols.smart.store import Person, Store
from consilium.ledger.errors import Refused
from consilium.runtime import files
from consilium.runtime.clock import wall_ms
from consilium.runtime.net.listener import LOOPBACK
from consilium.runtime.retry import Retry
from consilium.testkit.cluster.folder import NodeFolder, cluster_genesis, open_cluster

REGISTRAR: Final = "Registration desk"
"""The staff member in whose name each hospital registers its patients."""
ANCHOR_POLL: Final = Retry(first_s=0.2, max_s=1.0, within_s=180)


class Institution:
    """One hospital. Its gateway starts on first use."""

    def __init__(
        self,
        site: DemoSite,
        node: NodeFolder,
        session: Session,
        database: Database,
        http: aiohttp.ClientSession,
    ) -> None:
        self.site, self.node, self.session, self.database = site, node, session, database
        self.gateway_url = ""
        self._http = http
        self._portal = ""
        self._clients: dict[str, GatewayClient] = {}
        self._settings: dict[str, Mapping[str, Any]] = {}
        self._has_registrar = False
        self._gateway_lock, self._setup_lock = asyncio.Lock(), asyncio.Lock()

    async def start_gateway(self) -> None:
        """Start the gateway unless it is running. Raises Refused `demo.failed`."""
        async with self._gateway_lock:
            if self.gateway_url:
                return
            if not await asyncio.to_thread(doctor.open_endpoint, self.node):
                raise Refused(
                    "demo.failed", f"a gateway did not start: see {self.node.path / doctor.LOG_FILE}"
                )
            config = await asyncio.to_thread(self.node.config)
            self._portal = f"http://{LOOPBACK}:{config.rpc.port}/"
            self.gateway_url = f"http://{LOOPBACK}:{config.gateway.port}"

    async def employ(self, name: str, roles: Iterable[str] = ()) -> DemoStaff:
        """Enrol a staff member, and let them log in under their name."""
        wallet = Wallet.create(name, identity.PRACTITIONER)
        await records.enrol(self.session, identity.PRACTITIONER, wallet)

        def register() -> None:
            Store(self.database, wall_ms).put_person(Person(name, wallet.identity, name))
            StaffRoles(self.database).assign(wallet.identity, roles)
            note_login(self.node.path, wallet.identity, name)

        async with self._setup_lock:
            await asyncio.to_thread(register)
        return self.staff_member(name, wallet)

    async def grant(self, practitioner: bytes, roles: Iterable[str]) -> None:
        """Add to a staff member's roles."""

        def add() -> None:
            store = StaffRoles(self.database)
            store.assign(practitioner, [*store.of(practitioner), *roles])

        async with self._setup_lock:
            await asyncio.to_thread(add)

    def staff_member(self, name: str, wallet: Wallet) -> DemoStaff:
        """Return an enrolled person with a session at this hospital's node."""
        return DemoStaff(name, self.site, wallet, acting_as(self.session, wallet))

    def client(self, name: str) -> GatewayClient:
        """Return a staff member's client for the running gateway."""
        if name not in self._clients:
            self._clients[name] = GatewayClient(self._http, self.gateway_url, self._portal, name)
        return self._clients[name]

    async def configure(self, application: str, settings: Mapping[str, Any]) -> None:
        """Replace an application's table in the gateway's settings."""
        async with self._setup_lock:
            self._settings[application] = settings
            settings_toml = "".join(
                f"{name} = {_inline_toml(table)}\n" for name, table in self._settings.items()
            )
            await asyncio.to_thread(
                files.write_atomically, self.node.path / SETTINGS_FILE, settings_toml.encode()
            )

    async def admit(self, patient_numbers: Iterable[int], chart_size: int) -> list[DemoPatient]:
        """Register the patients with these numbers through the gateway, as the hospital's own system would.

        Each chart has `chart_size` resources.
        """
        hospital_name = await self._prepare_registration()
        admissions = (
            self.register(patients.person_of(number), *patients.chart_of(number, hospital_name, chart_size))
            for number in patient_numbers
        )
        return list(await asyncio.gather(*admissions))

    async def admit_child(self) -> DemoPatient:
        """Register the demo's child patient, whose mother is his guardian."""
        return await self.register(family.CHILD, *family.child_chart(await self._prepare_registration()))

    async def send(self, bundle: dict[str, Any]) -> None:
        """Send a transaction to the gateway, as the hospital's own system would."""
        await self._prepare_registration()
        await self.client(REGISTRAR).request("POST", "/fhir", bundle, "application/fhir+json", reason="Feed")

    async def _prepare_registration(self) -> str:
        """Start the gateway with a registrar, and return the hospital's name."""
        async with self._gateway_lock:
            if not self._has_registrar:
                await self.employ(REGISTRAR, [CLINICIAN])
                self._has_registrar = True
        await self.start_gateway()
        await wait_until_visible(self.session.rpc)
        return (await asyncio.to_thread(self.node.card)).name

    async def register(
        self, person: patients.Person, chart: dict[str, Any], identifier: dict[str, str]
    ) -> DemoPatient:
        """Register a patient whose chart begins with her Patient resource. The hospital must have its registrar."""
        registrar = self.client(REGISTRAR)
        # If a busy gateway asks for the request again, the chart may exist by then, and needs a reason.
        response = await registrar.request(
            "POST", "/fhir", chart, "application/fhir+json", reason="Registration"
        )
        account = response["entry"][0]["response"]["location"].partition("Patient/")[2].partition("/")[0]
        anchor = await ANCHOR_POLL.poll(
            lambda: registrar.request("GET", f"/fhir/Patient/{account}/$anchor", reason="Registration"),
            _is_anchored,
        )
        if not _is_anchored(anchor):
            raise Refused("demo.failed", "a hospital did not record a patient's chart in time")
        wallet = await asyncio.to_thread(self._managed_wallet, bytes.fromhex(account))
        return DemoPatient(
            **person._asdict(),
            identifier=identifier,
            wallet=wallet,
            session=acting_as(self.session, wallet),
        )

    def _managed_wallet(self, account: bytes) -> Wallet:
        wallets = ManagedWallets(self.database)
        wallet_row = wallets.of_account(account)
        if wallet_row is None:
            raise Refused("demo.failed", "a registered patient has no managed wallet")
        return wallets.open(wallet_row, lambda: "")


async def open_institutions(
    folder: Path, stack: AsyncExitStack, sites: Iterable[DemoSite] = DemoSite
) -> list[Institution]:
    """Connect to the folder's nodes, which belong to `sites` in that order. `stack` closes the connections."""
    genesis = await asyncio.to_thread(cluster_genesis, folder)
    http = await stack.enter_async_context(aiohttp.ClientSession(timeout=REQUEST_TIMEOUT))
    institutions: list[Institution] = []
    for site, node in zip(sites, await asyncio.to_thread(open_cluster, folder), strict=True):
        url, token, wallet, database = await asyncio.to_thread(_open_folder, node)
        stack.enter_context(database)
        rpc = await stack.enter_async_context(RpcClient(url, token))
        if institutions:
            rpc.share_writes(institutions[0].session.rpc)
        institutions.append(Institution(site, node, Session(rpc, genesis, wallet), database, http))
    return institutions


def _open_folder(node: NodeFolder) -> tuple[str, str, Wallet, Database]:
    wallet = node.institution()
    return node.url(), node.token(), wallet, open_database(node.config(), wallet)


def _is_anchored(parameters: Mapping[str, Any]) -> bool:
    return any(parameter.get("valueCode") == "anchored" for parameter in parameters.get("parameter", ()))


def _inline_toml(value: Any) -> str:
    if isinstance(value, Mapping):
        return (
            "{" + ", ".join(f"{toml_of(key)} = {_inline_toml(child)}" for key, child in value.items()) + "}"
        )
    if isinstance(value, list | tuple):
        return "[" + ", ".join(map(_inline_toml, value)) + "]"
    return repr(value) if isinstance(value, float) else toml_of(value)
