"""The toolkit for commands: options, input, output, help and signing."""
