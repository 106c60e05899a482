"""The toolkit for applications: commands, hooks, staff actions and demos."""
