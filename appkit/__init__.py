"""The toolkit for applications: manifests, commands, hooks, staff actions, local files and demos.

The names in `__all__` are part of the application API (docs/application-api.md). Each is imported on first use.
"""

from typing import TYPE_CHECKING, Final

from consilium.appkit import errors  # noqa: F401 (declares the package's error codes)
from consilium.runtime.lazy_exports import lazy_exports

if TYPE_CHECKING:
    from consilium.appkit import plugins
    from consilium.appkit.cli import options
    from consilium.appkit.cli.commands import group
    from consilium.appkit.cli.listing import listing
    from consilium.appkit.cli.output import Answer, example, table
    from consilium.appkit.cli.parameters import argument, option, variant
    from consilium.appkit.cli.runner import reported
    from consilium.appkit.cli.signing import committed, institution, signed, unsigned
    from consilium.appkit.cli.timestamps import when
    from consilium.appkit.manifest import Application, Store
else:
    __getattr__ = lazy_exports(__name__)

__all__ = [
    "Answer",
    "Application",
    "Store",
    "argument",
    "committed",
    "example",
    "group",
    "institution",
    "listing",
    "option",
    "options",
    "plugins",
    "reported",
    "signed",
    "table",
    "unsigned",
    "variant",
    "when",
]

MODULE_MEMBERS: Final[dict[str, tuple[str, ...]]] = {
    "plugins": ("all_offered", "offered"),
}
"""The names that applications may use in each exported module. An unlisted module is exported whole."""
