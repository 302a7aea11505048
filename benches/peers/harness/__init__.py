"""The race of Skein against Redis and NATS. `cli` is the entry point, and `cases` defines what is measured."""
