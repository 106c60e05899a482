"""The `consilium` command. Commands parse their arguments, call the client library or the node, and print."""
