"""A browser refuses a second custom element with the same name, so the page that loads later would fail."""

import re
from collections import Counter

from tests.architecture.rules import PACKAGE, PROJECT

DEFINITION = re.compile(r'customElements\.define\(\s*"([^"]+)"')


def test_each_custom_element_is_defined_once():
    folders = [PROJECT / "web" / "portal", *PACKAGE.glob("applications/*/portal")]
    counts = Counter(
        name
        for folder in folders
        for path in folder.rglob("*.[jt]s")
        for name in DEFINITION.findall(path.read_text("utf-8"))
    )
    assert len(counts) > 100
    assert [name for name, count in counts.items() if count > 1] == []
