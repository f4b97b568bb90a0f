"""The scenarios. Importing a module registers those in it; the longest come first, to shorten a parallel run."""

from . import upgrades, scaling, install, collector, search, senders, events, roles, monitors, manual  # noqa: F401
