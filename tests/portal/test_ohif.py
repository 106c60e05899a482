"""The OHIF viewer shows a study with the commands and the configuration of the imaging guide."""

import asyncio
import re
import shlex
import subprocess
import sys

import pytest
from aiohttp import web
from playwright.async_api import expect

from consilium.appkit.demo_network import DemoSite
from consilium.cli.demo.roles import imaging
from consilium.cli.demo.roles.seeding import DOCTOR
from tests.conformance import tools
from tests.portal.charts import open_section
from tests.portal.demo import demo_of, few_people
from tests.support.suites import PROJECT
from tests.unit.gateway.protocols.smart.hospital import serving

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.timeout(900),
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.extended,
]

GUIDE = (PROJECT / "docs/guides/integrators/imaging.md").read_text().partition("## Use the OHIF viewer")[2]
COMMANDS, CONFIGURATION = re.findall(r"^```\w+\n(.*?)^```", GUIDE, flags=re.MULTILINE | re.DOTALL)
TIMEOUT_MS = 180_000
SHOWS_AN_IMAGE = """() => {
    const canvas = document.querySelector("canvas.cornerstone-canvas");
    return new Set(canvas?.getContext("2d").getImageData(0, 0, canvas.width, canvas.height).data).size > 20;
}"""


async def test_a_doctor_follows_the_portals_link_and_sees_the_images(visitor, tmp_path):
    viewer_folder = await asyncio.to_thread(tools.ohif)

    async def serve(request):
        if request.path == "/app-config.js":
            configuration = CONFIGURATION.replace("https://gateway.example", hospital.gateway_url)
            return web.Response(text=configuration, content_type="text/javascript")
        path = viewer_folder / request.path.lstrip("/")
        return web.FileResponse(path if path.is_file() else viewer_folder / "index.html")

    def run(command, folder):
        command = command.replace("https://viewer.example", site).replace(
            "demo/node-0", str(folder / "node-0")
        )
        subprocess.run([sys.executable, "-m", *shlex.split(command)], check=True)

    register, link_viewer = COMMANDS.splitlines()
    async with (
        serving([web.get("/{path:.*}", serve)]) as site,
        demo_of(
            tmp_path,
            "imaging",
            nodes=[DemoSite.HOSPITAL],
            people=few_people(1, DOCTOR),
            prepare=lambda folder: run(link_viewer, folder),
        ) as demo,
    ):
        hospital = demo.network.institutions[DemoSite.HOSPITAL]
        await asyncio.to_thread(run, register, demo.folder)
        await demo.log_in(visitor, "doctor", f"chart/{demo.network.patients[0].account.hex()}")
        await open_section(visitor.page, "documents")
        await visitor.page.locator("cs-entry summary", has_text=imaging.TITLE).first.click()
        await visitor.page.get_by_role("button", name="Show the images").click()
        link = await visitor.page.get_by_role("link", name="Open in your institution's viewer").get_attribute(
            "href"
        )

        page = await visitor.page.context.new_page()
        page.set_default_timeout(TIMEOUT_MS)
        responses = []
        page.on(
            "response", lambda response: responses.append(response) if "/dicomweb/" in response.url else None
        )
        await page.goto(link)
        await page.get_by_label("Log in as").select_option(index=0)
        await page.get_by_role("button", name="Log in").click()
        await expect(page.get_by_text(f"(1/{imaging.IMAGE_COUNT})")).to_be_visible(timeout=TIMEOUT_MS)
        await page.wait_for_function(SHOWS_AN_IMAGE, polling=200)
        assert any("/frames/" in response.url for response in responses)
        assert {response.status for response in responses} == {200}
        await page.close()
