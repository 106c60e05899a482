"""`consilium sharing`: patients' choices about sharing, and the links between providers' accounts."""

from __future__ import annotations

from consilium.appkit.cli.commands import group
from consilium.appkit.cli.output import example
from consilium.cli.sharing import choices, import_command, index_command, matches

app = group()

app.command(
    "agree",
    epilog=example(
        "consilium sharing agree --node demo/node-0 --wallet ada.wallet",
        'consilium sharing agree --node demo/node-0 --patient 5b0c… --reference "Binder 7"',
    ),
)(choices.agree)
app.command(
    "refuse",
    epilog=example(
        "consilium sharing refuse --node demo/node-0 --wallet ada.wallet --keep-permits",
        "consilium sharing refuse --node demo/node-0 --patient 5b0c… --evidence spoken",
    ),
)(choices.refuse)
app.command("show", epilog=example("consilium sharing show --node demo/node-0 --patient 5b0c…"))(choices.show)
app.command(
    "import",
    epilog=example(
        "consilium sharing import choices.csv --node demo/node-0 --system urn:oid:2.999.7.3 --dry-run"
    ),
)(import_command.import_)
app.command("index", epilog=example("consilium sharing index --node demo/node-0 --dry-run"))(
    index_command.index
)
app.command("matches", epilog=example("consilium sharing matches --node demo/node-0"))(matches.list_)
app.command(
    "review",
    epilog=example("consilium sharing review --node demo/node-0 --patient 5b0c… --other 91fe… --same"),
)(matches.review)
app.command(
    "undo", epilog=example("consilium sharing undo --node demo/node-0 --patient 5b0c… --other 91fe…")
)(matches.undo)
