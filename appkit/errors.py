"""The error codes of the toolkit for applications."""

from typing import Final

from consilium.ledger.catalogue import CatalogueEntry, declare_areas

AREAS: Final = {
    "Commands and configuration": {
        "cli.ambiguous": CatalogueEntry(
            "A name or the first digits of an id fit more than one of those that are known here.",
            "Give more digits of the id that you mean, or all of them. `consilium names list` says who is called what.",
        ),
        "cli.done_before": CatalogueEntry(
            "The same command was typed before, and nobody was told what became of it. It took effect then, and now "
            "nothing was done.",
            "To do it once more, type it again.",
        ),
        "cli.no_passphrase": CatalogueEntry(
            "A wallet must be opened, no passphrase was given, and there is no terminal to ask at.",
            "Give `--passphrase-file FILE` (mode 0600), or set CONSILIUM_PASSPHRASE. A passphrase is never an "
            "argument, because other users of the machine could see it.",
        ),
        "cli.no_words": CatalogueEntry(
            "The recovery words were not given, and there is no terminal to ask at.",
            "Put them into a file of mode 0600, and give it with `--words-file`.",
        ),
        "cli.unconfirmed": CatalogueEntry(
            "Something was to be signed for somebody who was named, and there is no terminal to ask whether the right "
            "one is meant. A name is what its bearer says.",
            "Compare the id in the message. Then give the id in place of the name, or `--yes` if the command has it.",
        ),
    },
    "Founding a network": {
        "application.broken": CatalogueEntry(
            "An installed application is incomplete, does not load, or conflicts with another one.",
            "Reinstall or uninstall the package that the message names, or remove its leftover folder.",
        ),
        "application.not_offered": CatalogueEntry(
            "No application here can do this together with another one's act.",
            "Do both one after the other, or install a program that has the application.",
        ),
        "demo.failed": CatalogueEntry(
            "Something that the demonstration shows did not hold.",
            "Report the message, with the command that you gave.",
        ),
    },
}
declare_areas(AREAS)
