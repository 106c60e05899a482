"""The error codes of a node's configuration."""

from typing import Final

from consilium.ledger.catalogue import CatalogueEntry, declare_areas

AREAS: Final = {
    "Commands and configuration": {
        "config.port_taken": CatalogueEntry(
            "Another program listens at a port that the configuration gives to this node.",
            "Stop that program, or change `port` in the section that the message names: 0 takes any free one. Other "
            "nodes know the port in `[p2p]`: tell them, too.",
        ),
        "config.unknown_key": CatalogueEntry(
            "The configuration file or the environment has a key that does not exist.",
            "Check the spelling: the message lists the keys that exist there. If a newer program knows the key, "
            "install that one, or take the line out.",
        ),
    },
    "Founding a network": {
        "clock.real_network": CatalogueEntry(
            "A node was told to follow the clock of a test network, but it listens or has peers beyond this machine.",
            "Remove CONSILIUM_TEST_CLOCK from the node's environment. Time can be passed on clusters that are on "
            "loopback alone.",
        ),
    },
    "Talking to a node": {
        "portal.no_name": CatalogueEntry(
            "Browsers let a page work with keys by HTTPS alone, under a name, unless it comes from their own computer.",
            "Set `tls_certificate` and `tls_key` in [rpc], name the host in `hosts`, and restart the node.",
        ),
    },
}
declare_areas(AREAS)
