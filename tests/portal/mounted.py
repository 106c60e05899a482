"""The chart's components in a browser, with given records and without a network."""

from __future__ import annotations

import json
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from playwright.async_api import Browser, Locator

from scripts.tooling.distribution import portal_build
from tests.portal.visitor import Visitor

NOW = "2026-12-26T12:00:00+01:00"
BUILD = """
import { build } from "esbuild";
import { applicationsIn } from "./portal/applications.mjs";
const [entry, outdir] = process.argv.slice(1);
const { plugin } = await applicationsIn("../applications");
await build({
  entryPoints: [{ in: entry, out: "mounted" }, { in: "portal/style.css", out: "style" }], outdir,
  bundle: true, format: "esm", plugins: [plugin], nodePaths: ["node_modules"],
  external: ["crypto", "fs", "path", "module", "url", "node:*", "*/pdf.ts"],
});
"""
FRAME = """<!doctype html><html lang="en"><title>Chart</title>
<main class="frame wide"><div><h1>Chart</h1><div class="page" data-shown="chart"></div></div></main>"""


@dataclass(frozen=True)
class Record:
    """A resource, as a dictionary or as JSON text, with what the ledger knows about it."""

    resource: Any
    full_url: str = ""
    source: str = "riverside"
    confirmed: bool = True
    categories: tuple[str, ...] = ()


def _inputs(records: list[Any]) -> str:
    wrapped = [record if isinstance(record, Record) else Record(record) for record in records]
    return json.dumps(
        [
            {
                "json": one.resource if isinstance(one.resource, str) else json.dumps(one.resource),
                "fullUrl": one.full_url,
                "source": one.source,
                "confirmed": one.confirmed,
                "categories": one.categories,
            }
            for one in wrapped
        ]
    )


class MountedChart(Visitor):
    """A page with one chart. Its records have the IDs r0, r1 and so on."""

    async def show(
        self, records: list[Any], reader: str = "clinician", tab: str = "summary", language: str = "en"
    ) -> None:
        await self.page.evaluate(
            "([inputs, ...rest]) => mount(JSON.parse(inputs), ...rest)",
            [_inputs(records), reader, tab, language],
        )

    async def add(self, records: list[Any]) -> None:
        await self.page.evaluate("(inputs) => add(JSON.parse(inputs))", _inputs(records))

    async def open_tab(self, name: str) -> None:
        await self.page.get_by_role("tab", name=name).click()

    async def expand(self, selector: str) -> None:
        await self.page.evaluate("(selector) => expand(selector)", selector)

    async def show_saved_page(self) -> None:
        """Replace the chart by the body of its saved page."""
        await self.page.evaluate(
            """async () => document.querySelector(".page").replaceChildren(
              ...new DOMParser().parseFromString(await saved(), "text/html").querySelector("main").children)"""
        )

    def section(self, name: str) -> Locator:
        return self.page.locator(f"[data-section='{name}']")


def build_bundle(folder: Path, script: str = "mounted.ts") -> None:
    """Bundle a script of this folder, and write it as `mounted.js` with `style.css` into `folder`."""
    entry = Path(__file__).with_name(script)
    command = [str(portal_build.node()), "--input-type=module", "--eval", BUILD, str(entry), str(folder)]
    subprocess.run(command, cwd=portal_build.WEB, check=True)


async def open_page(browser: Browser, bundle: Path, folder: Path) -> MountedChart:
    """Open an empty page, in Berlin on 26 December 2026."""
    context = await browser.new_context(
        locale="en-GB", timezone_id="Europe/Berlin", viewport={"width": 1440, "height": 900}
    )
    mounted = MountedChart(await context.new_page(), folder)
    await mounted.page.set_content(FRAME)
    await mounted.page.evaluate("(now) => { Date.now = () => Date.parse(now); }", NOW)
    await mounted.page.add_style_tag(path=bundle / "style.css")
    await mounted.page.add_script_tag(path=bundle / "mounted.js", type="module")
    await mounted.page.wait_for_function("() => globalThis.mount")
    return mounted
