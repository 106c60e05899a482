"""The RPC that a remote member's gateway, commands and portal use in place of a node's.

It reuses the node's method handlers, and implements the part of `NodeApi` that they need. The listener for browsers
only passes calls on, so that the validators apply their rules to the browser's own token and never to the member's.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final, NoReturn

import msgspec

import consilium
from consilium.appkit.policy.access import Access
from consilium.client.rpc import remote_members
from consilium.client.rpc.disclosure_log import Disclosure, PageValue
from consilium.client.rpc.institutions import PassedValue
from consilium.client.rpc.local_access_log import ProvedReading
from consilium.client.rpc.staff_names import SignedNames, StaffNamesRequest
from consilium.client.rpc.values import BEFORE_ALL, Hex16, decode_json, encode_json
from consilium.config.loader import Config
from consilium.contracts.kernel import keys as prefixes
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.people import credentials
from consilium.database.lazy import LazyDatabase
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis
from consilium.node.portal.listener import private_methods
from consilium.node.portal.remote_members import BlocksParams
from consilium.node.remote.erasures import RemoteErasures
from consilium.node.remote.ledger import RemoteLedger
from consilium.node.remote.patient_answers import PatientServices
from consilium.node.remote.validators import CALL_TIMEOUT_S, Listener
from consilium.node.rpc.dispatch import Context, Method
from consilium.node.rpc.methods import METHODS
from consilium.node.rpc.status import STALE, STALE_TIP_MS
from consilium.node.services.gateway_registrations import list_clients, list_staff
from consilium.node.services.patient_data.service import Signed
from consilium.node.services.staff_access.employer import Employer, Ledger
from consilium.runtime.clock import NodeClock
from consilium.runtime.threads import Bulkhead

FOR_PATIENTS: Final = ("patients.data", "readings.lines", "staff.names")
"""The methods that the member answers from its own stores. Their parameters carry the patient's signature."""
FOR_OTHER_MEMBERS: Final = (*FOR_PATIENTS, "disclosures.log", "staff.access")
"""The methods that an encrypted call may use."""
VERIFIED: Final = (
    "node.tip",
    *("rpc.discover", "node.genesis", "node.status", "state.get", "state.packed", "documents.list"),
    *("events.list", "events.packed", "events.subscribe", "events.unsubscribe", "identity.resolve"),
    *("transaction.submit", "transaction.commit", "transaction.wait", "transaction.get"),
    *("institutions.list", "institutions.ask", "gateway.clients", "gateway.staff", "patients.secrets"),
)
PASSED_ON: Final = ("letters.fetch", "letters.leave", "node.newest", "receipt.extend", "receipt.get")
"""The methods whose callers verify the result themselves."""
NETWORK_SECTIONS: Final = ("validators", "rules", "recovery", "sync", "shared_capabilities")
"""The parts of a validator's status that describe the network. Nothing proves them."""
OWN_SECTIONS: Final = ("backup", "failing", "jobs", "listeners", "wallet")
"""The parts of the status that only the member's operator sees."""
ISSUANCES_MAX: Final = 1_000


class RemoteApi:
    """The part of `NodeApi` that a remote member has. `sections` returns the status of its other parts."""

    def __init__(
        self,
        config: Config,
        genesis: Genesis,
        ledger: RemoteLedger,
        database: LazyDatabase,
        erasures: RemoteErasures,
        open_services: Callable[[], PatientServices],
        clock: NodeClock,
        sections: Callable[[], dict[str, Any]],
    ) -> None:
        self.genesis, self.calls = genesis, self
        self.answer_own_call: Callable[[bytes], Awaitable[bytes | None]] | None = None
        self._config, self._ledger, self._database, self._erasures = config, ledger, database, erasures
        self._validators, self._clock, self._sections = ledger.validators, clock, sections
        self._open_services = open_services
        self._services: PatientServices | None = None
        self._services_lock = threading.Lock()
        self._threads = Bulkhead("patient data", "rpc.busy")
        self.events, self.subscribe, self.transaction = ledger.events, ledger.subscribe, ledger.transaction
        self.submit, self.settle, self.wait = ledger.submit, ledger.settle, ledger.wait
        self.committed_states = self.states

    def services(self) -> PatientServices:
        """Return the services for patients, and open them on first use. This blocks."""
        with self._services_lock:
            self._services = self._services or self._open_services()
            return self._services

    def tip_status(self) -> dict[str, Any]:
        """See `NodeApi.tip_status`. A remote member's whole status costs as little."""
        return self.status()

    def status(self) -> dict[str, Any]:
        """See `NodeApi.status`. The height and the time come from the newest verified header."""
        validators, (is_healthy, reason) = self._validators, self.healthy()
        reported, tip = validators.usable()[0].status, validators.tip
        return {
            "validators": [],
            **{name: reported[name] for name in NETWORK_SECTIONS if name in reported},
            "node_id": self._ledger.member.hex(),
            "name": self._config.node.name,
            "role": self._config.node.role,
            "institution": self._ledger.member.hex(),
            "network": self.genesis.network,
            "chain_id": self.genesis.chain_id.hex(),
            "version": consilium.__version__,
            "height": tip.height,
            "certified_height": max(0, tip.height - 1),
            "tip_time_ms": tip.time_ms,
            "tip_is_empty": reported.get("height") != tip.height or bool(reported.get("tip_is_empty")),
            "outage_since_ms": tip.time_ms if self._is_outage() else None,
            "clock": {"time_ms": self._clock()},
            "peers": [],
            "listeners": [
                {
                    "url": listener.url,
                    "institution": listener.status.get("institution"),
                    "height": listener.tip.height,
                    "problem": listener.problem,
                }
                for listener in validators.listeners
            ],
            **self._sections(),
            "healthy": is_healthy,
            "reason": reason,
        }

    def healthy(self) -> tuple[bool, str]:
        """See `NodeApi.healthy`. One working listener is enough, and the others cause a warning."""
        listeners = self._validators.listeners
        problems = [f"{listener.url}: {listener.problem}" for listener in listeners if listener.problem]
        if len(problems) == len(listeners):
            return False, f"no validator can be used: {'; '.join(problems)}"
        if self._is_outage():
            return False, "; ".join(["the validators are waiting for a quorum", *problems])
        if self._clock() - self._validators.tip.time_ms > STALE_TIP_MS:
            return False, STALE
        return True, "; ".join(problems)

    def _is_outage(self) -> bool:
        return all(
            listener.problem or listener.status.get("outage_since_ms")
            for listener in self._validators.listeners
        )

    async def state(self, key: bytes) -> tuple[bytes | None, int]:
        """See `NodeApi.state`."""
        (value,), height = await self.states([key])
        return value, height

    async def states(self, keys: Sequence[bytes]) -> tuple[list[bytes | None], int]:
        """See `NodeApi.states`."""
        await self._erasures.watch(
            [key[1:] for key in keys if key.startswith(prefixes.ERASED_PATIENT) and len(key) == 1 + ID_BYTES]
        )
        return await self._ledger.states(keys)

    async def institutions(self) -> list[bytes]:
        """See `NodeApi.institutions`."""
        validators = self._validators
        listed_ids = await validators.agreed(
            lambda listener: validators.call(listener, "institutions.list", {}, list[Hex16])
        )
        return [bytes(institution) for institution in listed_ids]

    async def ask(self, institution: bytes, sealed: bytes) -> bytes:
        """See `api.CallForwarder`."""
        is_own = institution == self._ledger.member
        if is_own and self.answer_own_call and (response := await self.answer_own_call(sealed)):
            return response
        params = {"institution": institution.hex(), "sealed": sealed}
        return (await self.pass_on("institutions.ask", params, PassedValue)).sealed

    async def pass_on[T](self, method: str, params: dict[str, Any], result_type: type[T]) -> T:
        """Send a call to one listener after another, without the member's token."""
        validators = self._validators
        timeout_s = METHODS[method].timeout_s if METHODS[method].waits else CALL_TIMEOUT_S

        async def ask(listener: Listener) -> T:
            await validators.catch_up(listener)
            return await validators.call(listener, method, params, result_type, timeout_s)

        return await validators.first(ask)

    async def log_disclosure(self, disclosure: Disclosure, patients: list[bytes], signed: Signed) -> int:
        """See `NodeApi.log_disclosure`."""
        count = await self._threads.run(lambda: self.services().data.log(disclosure, patients, signed))
        await self._erasures.watch(patients)
        return count

    async def patient_data(self, *arguments: Any) -> PageValue:
        """See `NodeApi.patient_data`."""
        return await self._threads.run(lambda: self.services().data.page(*arguments))

    async def patient_secrets(self, sealed: bytes) -> bytes:
        """See `NodeApi.patient_secrets`."""
        return await self._threads.run(lambda: self.services().data.secrets(sealed))

    async def own_readings(self, *arguments: Any) -> tuple[bytes, list[ProvedReading]]:
        """See `NodeApi.own_readings`."""
        return self._ledger.member, await self._threads.run(lambda: self.services().reads.lines(*arguments))

    async def staff_names(self, request: StaffNamesRequest) -> SignedNames:
        """See `NodeApi.staff_names`."""
        return await self._threads.run(lambda: self.services().staff.names(request))

    async def staff_access(self, practitioner: bytes, key: bytes) -> Access:
        """See `NodeApi.staff_access`. `Employer` reads state without waiting, so it runs on a thread's own loop."""
        ledger = self._ledger

        async def issuances(subject: bytes) -> list[bytes]:
            kinds = frozenset({credentials.ISSUED.name})
            return [
                row.event.data
                for row in ledger.blocking(ledger.events(BEFORE_ALL, ISSUANCES_MAX, kinds, subject))
            ]

        def view() -> Ledger:
            return Ledger(ledger, self._validators.tip.time_ms)

        employer = Employer(ledger.member, self._config.gateway, self._database, view, issuances)
        return await self._threads.run(lambda: asyncio.run(employer.access(practitioner, key)))

    async def gateway_clients(self) -> Sequence[object]:
        """See `NodeApi.gateway_clients`."""
        return await self._threads.run(lambda: list_clients(self._database()))

    async def gateway_staff(self) -> Sequence[object]:
        """See `NodeApi.gateway_staff`."""
        return await self._threads.run(lambda: list_staff(self._database()))

    def own_methods(self, methods_for_browsers: Mapping[str, Method]) -> dict[str, Method]:
        """Return the methods of the member's own RPC. Under `rpc.require_token`, the others apply without the token."""

        async def blocks(_: Context, params: BlocksParams) -> Any:
            return await self._ledger.ask_all(
                remote_members.BLOCKS, _json(params), remote_members.BlocksValue
            )

        methods = {
            **{name: METHODS[name] for name in (*VERIFIED, *FOR_OTHER_MEMBERS)},
            **{name: self._passed_on(METHODS[name], is_signed=name == "receipt.get") for name in PASSED_ON},
        }
        if self._config.rpc.require_token:
            methods = private_methods(methods_for_browsers, methods)
        summary = "Say how far patients have blocked an employee."
        blocks_method = Method(remote_members.BLOCKS, summary, BlocksParams, blocks, privileged=True)
        return {**methods, blocks_method.name: blocks_method}

    def portal_methods(self, listener_methods: Mapping[str, Method]) -> dict[str, Method]:
        """Return the methods of the listener for browsers, given those of a validator's."""
        return {
            **{
                name: self._passed_on(method)
                for name, method in listener_methods.items()
                if not method.websocket
            },
            **{name: METHODS[name] for name in ("rpc.discover", "node.genesis")},
            **{
                name: method
                for name, method in methods_for_other_members().items()
                if name in listener_methods
            },
        }

    def _passed_on(self, method: Method, *, is_signed: bool = False) -> Method:
        async def handler(_: Context, params: Any) -> Any:
            arguments = self._validators.signed(_json(params)) if is_signed else _json(params)
            return await self.pass_on(method.name, arguments, msgspec.Raw)

        return replace(method, handler=handler)


def methods_for_other_members() -> dict[str, Method]:
    """Return the methods of an encrypted call. The portal asks every member for lookups, of which this one has none."""

    async def public_status(context: Context, _: object) -> dict[str, Any]:
        return {name: section for name, section in context.api.status().items() if name not in OWN_SECTIONS}

    async def no_directory(context: Context, params: object) -> NoReturn:
        raise Refused("patients.disabled")

    return {
        **{name: METHODS[name] for name in FOR_OTHER_MEMBERS},
        "node.status": replace(METHODS["node.status"], handler=public_status),
        "patients.seen": replace(METHODS["patients.seen"], handler=no_directory),
    }


def _json(params: object) -> dict[str, Any]:
    return decode_json(encode_json(params), dict[str, Any])
