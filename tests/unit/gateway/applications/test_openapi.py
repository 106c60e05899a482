"""The OpenAPI description of the installed applications."""

import json
import re

from consilium.appkit import plugins
from consilium.gateway.applications import openapi


def test_patterns_use_no_anchor_that_only_python_knows() -> None:
    document = json.dumps(openapi.describe(plugins.routes(), "https://hospital.example"))
    patterns = {json.loads(one) for one in re.findall(r'"pattern": ("[^"]*")', document)}
    assert "^[0-9a-f]{32}$" in patterns
    assert [one for one in patterns if re.search(r"\\[AZ]", one)] == []
