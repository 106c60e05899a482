"""Two gateway processes serve one institution in turn, while first the database and then one of them fails."""

import asyncio
import json
import shutil
import signal
from contextlib import AsyncExitStack

import aiohttp
import pytest

from consilium import sdk
from consilium.cli.gateway.database import database_of
from consilium.config.addresses import rpc_url
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.config.simulated_clock import clock_environment
from consilium.config.staff_names import StaffNames
from consilium.database import new_staff
from consilium.gateway.protocols.bulk.wards.list_store import PatientListStore
from consilium.gateway.protocols.subscriptions import requests, topics
from consilium.runtime.net.ports import reserve_port
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.endpoint import endpoint_at, gateway_command
from tests.cluster.fhir_endpoint_fixtures import HOSPITAL, Ward
from tests.cluster.several_gateways_fixtures import FHIR, SITE, WAIT_S, Balancer, create, log_in, result
from tests.support.databases import running_postgresql
from tests.unit.gateway.protocols.smart.hospital import BACK, Provider, serving
from tests.unit.gateway.protocols.subscriptions.desk import hook, said

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(400)]

WRITERS, WRITES = 4, 6


async def subscribe(balancer, address, **settings):
    resource = requests.to_resource(
        requests.SubscriptionSettings(topics.RECORD.url, address, "id-only", **settings), "x", "requested", ""
    )
    return (await balancer.ask("POST", f"{FHIR}/Subscription", 201, json=resource)).body["id"]


async def a_code_works_once_and_a_logout_applies_everywhere(balancer):
    form, _ = await log_in(balancer)
    await balancer.at_each(f"{FHIR}/Subscription")
    await balancer.ask("POST", f"{SITE}/smart/token", 400, data=form)
    await balancer.at_each(f"{FHIR}/Subscription", 401)
    first, second = await balancer.at_each(f"{SITE}/smart/keys")
    assert first == second


async def pages_and_reads_follow_a_search(balancer, ward):
    first = (await balancer.ask("GET", f"{FHIR}/Observation?patient={ward.who}&_count=1")).body
    found = first["entry"][0]["resource"]
    assert await balancer.at_each(f"{FHIR}/Observation/{found['id']}") == [found, found]
    (following,) = (link["url"] for link in first["link"] if link["relation"] == "next")
    one, other = (page["entry"][0]["resource"]["id"] for page in await balancer.at_each(following))
    assert one == other != found["id"]


async def updates_are_read_back_and_serialised(balancer, ward):
    """Return the resource's id. It has two versions."""
    identifier = await create(balancer, ward, "first")
    url = f"{FHIR}/Observation/{identifier}"
    assert [one["code"]["text"] for one in await balancer.at_each(url)] == ["first"] * 2
    rivals = await asyncio.gather(
        *(
            balancer.ask(
                "PUT", url, None, json={**result(ward, text), "id": identifier}, headers={"If-Match": 'W/"1"'}
            )
            for text in ("left", "right")
        )
    )
    assert sorted(one.status for one in rivals) == [200, 412]
    winner = "left" if rivals[0].status == 200 else "right"
    assert [(one["code"]["text"], one["meta"]["versionId"]) for one in await balancer.at_each(url)] == [
        (winner, "2")
    ] * 2
    return identifier


async def an_outage_gives_503_and_ends(balancer, ward, server, refresh_token):
    await asyncio.to_thread(server.stop)
    refresh = {"grant_type": "refresh_token", "refresh_token": refresh_token, "client_id": "app"}
    for _ in range(2):
        write = await balancer.once("POST", f"{FHIR}/Observation", json=result(ward, "during the outage"))
        token = await balancer.once("POST", f"{SITE}/smart/token", data=refresh)
        page = await balancer.once(
            "GET", f"{SITE}/smart/authorize", params={"client_id": "app", "response_type": "code"}
        )
        assert [(one.status, one.headers.get("Retry-After")) for one in (write, token, page)] == [
            (503, "5")
        ] * 3
        assert write.body["issue"][0]["details"]["coding"][0]["code"] == "database.unreachable"
        assert token.body["error"] == "temporarily_unavailable"
        assert str(server.port) not in repr((write.body, token.body, page.body))
    assert (await balancer.once("GET", f"{SITE}/healthz")).status == 503
    await balancer.at_each(f"{SITE}/livez")
    await asyncio.to_thread(server.start)
    await balancer.ask("POST", f"{SITE}/smart/token", data=refresh)


async def bind(balancer, subscription):
    """Get a binding token from one gateway, and use it at the other."""
    answer = await balancer.ask("GET", f"{FHIR}/Subscription/{subscription}/$get-ws-binding-token")
    token, *_, url = answer.body["parameter"]
    socket = await balancer.http.ws_connect(balancer.next_address(url["valueUrl"]))
    await socket.send_str(f"bind-with-token: {token['valueString']}")
    assert said(await socket.receive_json())["type"] == "handshake"
    return socket


async def start_export(balancer):
    started = await balancer.ask(
        "GET", f"{FHIR}/Group/ward/$export?_type=Observation", 202, headers={"Prefer": "respond-async"}
    )
    return started.headers["Content-Location"]


async def exported(balancer, status_url):
    while (answer := await balancer.ask("GET", status_url, None)).status == 202:  # noqa: ASYNC110
        await asyncio.sleep(0.2)
    (file,) = answer.body["output"]
    first, second = await balancer.at_each(file["url"])
    assert first == second
    resources = [json.loads(line) for line in first.splitlines()]
    assert len({one["id"] for one in resources}) == len(resources) == file["count"]
    return resources


async def gateway_folders(cluster, tmp_path):
    node = cluster.nodes[HOSPITAL]
    folder = tmp_path / "first"
    await gateway_command("init", str(folder), "--node", str(node.path), "--node-url", rpc_url(node.config()))
    copied = b"".join(file.read_bytes() for file in folder.rglob("*") if file.is_file())
    assert node.config().key_path.read_bytes().strip() not in copied
    assert not (folder / "data").exists()
    return folder, shutil.copytree(folder, tmp_path / "second")


async def test_two_gateways_lose_nothing_and_record_nothing_twice(tmp_path):
    provider = Provider(subject="lee")
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        server = stack.enter_context(running_postgresql())
        provider.issuer = await enter(serving(provider.routes()))
        webhook, webhook_url = await enter(hook())
        settings = {
            "database.url": server.new_database(),
            "gateway.url": FHIR,
            "gateway.host": "127.0.0.1",
            "gateway.hook_networks": "127.0.0.1/32",
            "login.issuer": provider.issuer,
            "login.client_id": "consilium",
            "login.enrols_staff": "true",
        }

        def configure(cluster):
            change_config(cluster.nodes[HOSPITAL].path / CONFIG_FILE, settings, {})

        cluster = await enter(LocalCluster(nodes=1, prepare=configure))
        ward, node = Ward(cluster, clinic=HOSPITAL), cluster.nodes[HOSPITAL]
        await ward.admit(20)
        folders = await gateway_folders(cluster, tmp_path)
        scope = "openid online_access user/*.cruds"
        await gateway_command(
            "clients",
            "add",
            "app",
            "--node",
            str(folders[1]),
            "--name",
            "App",
            "--redirect",
            BACK,
            "--scope",
            scope,
        )
        ports = [stack.enter_context(reserve_port("127.0.0.1", 0)) for _ in folders]
        environment = clock_environment(cluster.folder, node.config())

        def start(index):
            return enter(
                endpoint_at(folders[index], None, environment | {"CONSILIUM_GATEWAY_PORT": str(ports[index])})
            )

        # The first gateway takes the webhooks' lease, because it is alone when the subscription is made.
        doomed = await start(0)
        http = await enter(aiohttp.ClientSession(cookie_jar=aiohttp.CookieJar(unsafe=True)))
        alone = Balancer(http, ports[:1])
        await log_in(alone)
        await subscribe(alone, webhook_url)
        await webhook.next("handshake")
        with await asyncio.to_thread(database_of, node.path) as database:
            new_staff.collect(database, node.path)
        assert list(StaffNames(node.path).all().values()) == ["Lee"]
        survivor = await start(1)

        balancer = Balancer(http, ports)
        await a_code_works_once_and_a_logout_applies_everywhere(balancer)
        _, tokens = await log_in(balancer)
        await pages_and_reads_follow_a_search(balancer, ward)
        records_before = len(await sdk.history.records_of(cluster.clients[HOSPITAL], ward.patient.identity))
        socket = await bind(balancer, await subscribe(balancer, webhook_url, channel=requests.WEBSOCKET))
        updated = await updates_are_read_back_and_serialised(balancer, ward)
        assert said(await socket.receive_json(timeout=WAIT_S))["events"][0] == (1, f"Observation/{updated}")
        await socket.close()
        group = {
            "resourceType": "Group",
            "type": "person",
            "actual": True,
            "member": [{"entity": {"reference": f"Patient/{ward.who}"}}],
        }
        await balancer.ask("PUT", f"{FHIR}/Group/ward", 403, json=group)  # Only a service writes lists.
        with await asyncio.to_thread(database_of, node.path) as database:
            PatientListStore(database).save("Group", "ward", {**group, "id": "ward"})
        await an_outage_gives_503_and_ends(balancer, ward, server, tokens["refresh_token"])

        created, under_load = {}, asyncio.Event()

        async def write(writer):
            for number in range(WRITES):
                text = f"result {writer}.{number}"
                created[text] = await create(balancer, ward, text)
                assert (await balancer.ask("GET", f"{FHIR}/Observation/{created[text]}")).body["code"][
                    "text"
                ] == text
                if len(created) >= WRITERS:
                    under_load.set()

        async with asyncio.TaskGroup() as writers:
            for writer in range(WRITERS):
                writers.create_task(write(writer))
            await under_load.wait()
            interrupted = await start_export(alone)
            doomed.process.send(signal.SIGKILL)
        await exported(balancer, interrupted)

        events, expected = {}, {f"Observation/{one}" for one in created.values()}
        async with asyncio.timeout(WAIT_S):
            while not expected <= set(events.values()):
                for number, focus in said((await webhook.got.get())[1])["events"]:
                    assert events.setdefault(number, focus) == focus
        assert sorted(events) == list(range(1, len(events) + 1))
        assert sorted(one for one in events.values() if one != f"Observation/{updated}") == sorted(expected)

        records = await sdk.history.records_of(cluster.clients[HOSPITAL], ward.patient.identity)
        assert len(records) == records_before + 2 + WRITERS * WRITES
        (lee,) = StaffNames(node.path).all()
        assert sum(one.written.practitioner == lee for one in records) == 2 + WRITERS * WRITES
        texts = {
            one["code"].get("text"): one["id"]
            for one in await exported(balancer, await start_export(balancer))
        }
        assert created.items() <= texts.items()
        assert "during the outage" not in texts
        survivor.process.send(signal.SIGTERM)
        assert await survivor.process.wait() == 0
