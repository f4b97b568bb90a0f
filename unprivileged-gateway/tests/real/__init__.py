"""The gateway against real backends and senders. `make real` runs the scenarios; see docs/tested.md."""
