"""Forward encrypted calls to other institutions' nodes, so that a browser needs to reach only one node."""
