"""MkDocs hooks that add the pages outside `docs/` and the SDK reference to the documentation site.

The Markdown files link to each other by their paths in the repository, so that they also work in a checkout. These
hooks translate those links into paths in the site.
"""

from __future__ import annotations

import gc
import posixpath
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any, Final

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.exceptions import PluginError
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

from consilium import sdk
from consilium.appkit import plugins

ROOT: Final = Path(__file__).resolve().parents[3]
OUTSIDE_DOCS: Final = (
    "*.md",
    "consensus/README.md",
    "node/README.md",
    "p2p/README.md",
    "storage/README.md",
    "src/consilium/applications/**/README.md",
    "src/native/README.md",
    "tests/scenarios/README.md",
    "web/portal/README.md",
)
CONTRACT_API: Final = (
    "consilium.contracts.kernel.operation",
    "consilium.contracts.kernel.fields",
    "consilium.ledger.execution.OperationContext",
)
LINK: Final = re.compile(r"(?s:```.*?```)|(!?\[[^\]]*\])\(([^)\s#:]+)(#[^)\s]*)?\)")


def on_startup(command: str, dirty: bool) -> None:
    """Turn off the garbage collector for a single build. It would repeatedly scan the parsed source of the product."""
    if command == "build":
        gc.disable()


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Add the pages outside `docs/` and the SDK reference, and expand the folders in the navigation."""
    for path, source in _outside_pages().items():
        files.append(File.generated(config, path, abs_src_path=str(ROOT / source)))
    for path, text in _sdk_pages():
        files.append(File.generated(config, path, content=text))
    pages = [file.src_uri for file in files.documentation_pages()]
    config.nav = _expand(config.nav, sorted(pages, key=lambda path: path.removesuffix("README.md")))
    return files


def on_page_markdown(markdown: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    """Translate a page's links. A link to a source file becomes plain text, because the site has no source files."""
    page_path = page.file.src_uri
    source = _outside_pages().get(page_path, f"docs/{page_path}")

    def translate(link: re.Match[str]) -> str:
        if link[2] is None:
            return link[0]
        target = posixpath.normpath(posixpath.join(posixpath.dirname(source), link[2]))
        if not (ROOT / target).exists():
            raise PluginError(f"{source} links to {link[2]}, which does not exist")
        if (ROOT / target / "README.md").is_file():
            target += "/README.md"
        if files.get_file_from_path(_site_path(target)) is None:
            return link[1].strip("![]")
        return f"{link[1]}({posixpath.relpath(_site_path(target), posixpath.dirname(page_path) or '.')}{link[3] or ''})"

    return LINK.sub(translate, markdown)


def _site_path(source: str) -> str:
    if source == "README.md":
        return "index.md"
    return source.removeprefix("docs/").removeprefix("src/").removeprefix("consilium/")


@cache
def _outside_pages() -> dict[str, str]:
    """Map the site path of each page outside `docs/` to its path in the repository."""
    sources = [path.relative_to(ROOT).as_posix() for pattern in OUTSIDE_DOCS for path in ROOT.glob(pattern)]
    return {_site_path(source): source for source in sources}


def _sdk_pages() -> Iterator[tuple[str, str]]:
    """Yield the path and text of one page for each SDK module, core class and the contract API."""
    for name in (*sdk.SUBJECTS, *plugins.names()):
        yield f"api/{name}.md", f"# sdk.{name}\n\n::: {getattr(sdk, name).__name__}\n"
    for sdk_object in (sdk.connect, sdk.Session, sdk.RpcClient, sdk.Wallet, sdk.EventCursor, sdk.Refused):
        yield (
            f"api/_{sdk_object.__name__}.md",
            f"# sdk.{sdk_object.__name__}\n\n::: {sdk_object.__module__}.{sdk_object.__name__}\n",
        )
    yield "api/_contracts.md", "# Writing contracts\n\n" + "\n\n".join(f"::: {name}" for name in CONTRACT_API)


def _expand(nav_entries: Any, pages: list[str]) -> list[Any]:
    """Replace each navigation entry that ends in a slash with the folder's pages that its section lacks so far."""
    expanded_entries: list[Any] = []
    for nav_entry in [nav_entries] if isinstance(nav_entries, str) else nav_entries:
        if isinstance(nav_entry, dict):
            ((title, children),) = nav_entry.items()
            is_page = isinstance(children, str) and not children.endswith("/")
            expanded_entries.append(nav_entry if is_page else {title: _expand(children, pages)})
        elif nav_entry.endswith("/"):
            expanded_entries += [
                page for page in pages if page.startswith(nav_entry) and page not in expanded_entries
            ]
        else:
            expanded_entries.append(nav_entry)
    return expanded_entries
