"""Run the demo, and save its terminal output and screenshots of its pages in docs/pictures."""

from __future__ import annotations

import argparse
import io
import json
import os
import pty
import re
import shutil
import subprocess
import tempfile
import time
from collections import Counter
from pathlib import Path
from struct import iter_unpack
from typing import Final
from urllib.request import urlopen

from PIL import Image
from playwright.sync_api import Browser, Page, ViewportSize, sync_playwright
from rich.console import Console
from rich.text import Text

from scripts.tooling import ROOT

COLUMNS: Final = 80
PICTURES: Final = ROOT / "docs" / "pictures"
STYLES: Final = re.compile(r"@font-face \{.*?\}\n", re.DOTALL)
"""Matches web font declarations, which are removed so that the image loads nothing from other sites."""
ENDS_WITH: Final = "You can also try"
BROWSERS: Final = ("chromium-headless-shell", "chromium", "chromium-browser", "google-chrome")
LAPTOP: Final = ViewportSize(width=1440, height=900)
PHONE: Final = ViewportSize(width=390, height=844)
SCALE: Final = 1.5
COLOURS: Final = 128
"""A screenshot with a palette of this size looks the same, and takes a third of the space."""
PAGE_TIMEOUT_MS: Final = 120_000
SEEDING_TIMEOUT_S: Final = 600


def run(*command: str) -> str:
    """Run a command in a pseudo-terminal, and return its output."""
    master_fd, child_fd = pty.openpty()
    environment = {**os.environ, "COLUMNS": str(COLUMNS), "TERM": "xterm-256color"}
    with subprocess.Popen(command, stdout=child_fd, stderr=subprocess.PIPE, env=environment) as process:
        os.close(child_fd)
        output = b""
        while True:
            try:
                chunk = os.read(master_fd, 65_536)
            except OSError:  # A pseudo-terminal signals the end of output this way.
                break
            if not chunk:
                break
            output += chunk
        errors = process.communicate()[1].decode()
    os.close(master_fd)
    if process.returncode:
        raise SystemExit(f"{' '.join(command)} ended with status {process.returncode}:\n{errors}")
    return output.decode().replace("\r\n", "\n")


def draw(output: str) -> str:
    """Render terminal output as SVG."""
    console = Console(record=True, width=COLUMNS, file=io.StringIO(), force_terminal=True)
    console.print(Text.from_ansi(f"$ consilium demo\n\n{output}"))
    return STYLES.sub("", console.export_svg(title="consilium demo", unique_id="demo"))


def wait_for_links(address: str) -> dict[str, str]:
    """Wait until the sample data has loaded, and return the login links by role and by step of the guided path."""
    for _ in range(SEEDING_TIMEOUT_S):
        with urlopen(f"{address}roles.json") as response:
            demo = json.load(response)
        if failures := {name: step["error"] for name, step in demo["steps"].items() if step["error"]}:
            raise SystemExit(f"The demo's sample data did not load: {failures}")
        if demo["path"] and demo["path"]["actions"]:
            role_links = {role["name"]: role["link"] for role in demo["roles"]}
            return role_links | {action["step"]: action["link"] for action in demo["path"]["actions"]}
        time.sleep(1)
    raise SystemExit("The demo's sample data did not load in time.")


def open_page(browser: Browser, address: str, viewport: ViewportSize) -> Page:
    """Open an address in a new browser profile."""
    page = browser.new_page(
        viewport=viewport, device_scale_factor=SCALE, locale="en-GB", reduced_motion="reduce"
    )
    page.set_default_timeout(PAGE_TIMEOUT_MS)
    page.goto(address)
    return page


def save(page: Page, name: str, *selectors: str) -> None:
    """Wait until the page shows these elements and has finished loading. Save its first screen, and close it."""
    for selector in selectors:
        page.locator(selector).first.wait_for()
    page.wait_for_function("() => !document.querySelector('.busy, [aria-busy=true]')", polling=100)
    page.evaluate("() => { document.activeElement.blur(); scrollTo(0, 0); }")
    page.mouse.move(0, 0)
    screenshot = Image.open(io.BytesIO(page.screenshot())).convert("RGB")
    # Unlike the default method, this one keeps rare colours, such as the red of an allergy.
    palette_image = screenshot.quantize(COLOURS, Image.Quantize.MAXCOVERAGE, dither=Image.Dither.NONE)
    # The method may also tint a large area, so each palette entry takes the most frequent of its colours.
    palette = palette_image.getpalette() or []
    pixels = Counter(zip(palette_image.tobytes(), iter_unpack("BBB", screenshot.tobytes()), strict=True))
    for (index, colour), _ in reversed(pixels.most_common()):
        palette[3 * index : 3 * index + 3] = colour
    palette_image.putpalette(palette)
    palette_image.save(PICTURES / f"{name}.png", optimize=True)
    page.close()


def open_long_chart(browser: Browser, link: str) -> Page:
    """Open the old patient's chart from the doctor's inbox, which has her result once her records have arrived."""
    page = open_page(browser, link, LAPTOP)
    page.locator(".item-row", has_text="Margit Halvorsen").first.click()
    address = page.get_by_role("link", name="Open chart").get_attribute("href")
    page.evaluate("(address) => { location.hash = address; }", address)
    page.locator("cs-workspace").wait_for()
    page.get_by_text("Not on the discharge list").wait_for()
    page.get_by_text("Northgate, Riverside and St. Anna answered").wait_for()
    return page


def take_screenshots(program: str, address: str) -> None:
    """Follow the guided path until the doctor has read the chart and has a critical result in the inbox."""
    links = wait_for_links(address)
    with sync_playwright() as playwright, playwright.chromium.launch(executable_path=program) as browser:
        save(open_page(browser, address, LAPTOP), "roles", "[data-step] a")

        consent = open_page(browser, links["consent"], LAPTOP)
        consent.get_by_role("button", name="Let them read").click()
        consent.get_by_role("dialog").wait_for(state="hidden")
        consent.close()
        home = open_page(browser, links["patient"], PHONE)
        save(home, "home", "[data-section=attention][aria-busy=false]", "text=Metformin 500 mg")

        chart = open_page(browser, links["read"], LAPTOP)
        chart.get_by_text("Knee pain").first.wait_for()
        chart.close()
        save(open_long_chart(browser, links["doctor"]), "chart")
        flowsheet = open_long_chart(browser, links["doctor"])
        flowsheet.get_by_role("tab", name="Results").click()
        save(flowsheet, "flowsheet", ".plots canvas", ".plots .waiting")

        save(open_page(browser, links["log"], LAPTOP), "access-log", "main li:has-text('Dr. Lee')")

        roles = open_page(browser, address, LAPTOP)
        roles.get_by_role("button", name="Send the messages").click()
        roles.get_by_text("St. Anna has recorded the admission").wait_for()
        roles.close()
        inbox = open_page(browser, links["acknowledge"], LAPTOP)
        inbox.locator(".item-row", has_text="Margit Halvorsen").first.click()
        save(inbox, "inbox", ".item-row:has-text('6.9 mmol/L')", "text=Not on the discharge list")


def main() -> None:
    """Run a demo in a temporary folder, and replace the pictures in docs/pictures."""
    argparse.ArgumentParser(prog="scripts/picture", description=main.__doc__).parse_args()
    program = os.environ.get("CONSILIUM_BROWSER") or next(filter(None, map(shutil.which, BROWSERS)), None)
    if program is None:
        raise SystemExit("No browser was found. Install Chromium, or name a program in CONSILIUM_BROWSER.")
    with tempfile.TemporaryDirectory(prefix="consilium-") as folder:
        folder_option = ("--folder", str(Path(folder, "demo")))
        try:
            output = run("consilium", "demo", *folder_option)
            address = re.search(r"http://localhost:\d+/", output)
            if address is None:
                raise SystemExit(f"The demo printed no address:\n{output}")
            story = output.partition(ENDS_WITH)[0].rpartition("\n\n")[0]
            (PICTURES / "terminal.svg").write_text(draw(story) + "\n", encoding="utf-8")
            take_screenshots(program, address[0])
        finally:
            run("consilium", "demo", "--stop", *folder_option)
    for picture in sorted(PICTURES.iterdir()):
        print(f"{picture}: {picture.stat().st_size // 1000} kB")


if __name__ == "__main__":
    main()
