"""The scenarios. Importing a module registers those in it; the longest come first, to shorten a parallel run."""

from . import (  # noqa: F401
    routine,
    faults,
    upgrades,
    scaling,
    outages,
    sampling,
    history,
    usual,
    install,
    collector,
    search,
    senders,
    events,
    roles,
    monitors,
    load,
    converted,
    manual,
    guide,
    chaos,
)
